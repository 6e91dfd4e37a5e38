// Package counter has the state and the load that are the same for each Raft library.
package counter

import (
	"encoding/json"
	"log"
	"os"
	"slices"
	"sync"
	"time"
)

type add struct{ Amount int64 }

// Counter is the replicated state.
type Counter struct{ Value int64 }

// Add applies a command, and returns the new value.
func (c *Counter) Add(data []byte) int64 {
	var command add
	Check(json.Unmarshal(data, &command))
	c.Value += command.Amount
	return c.Value
}

func Check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func Must[T any](value T, err error) T {
	Check(err)
	return value
}

// load runs the callers until a deadline, and returns the sorted durations of their commands.
func load(propose func([]byte) error, callers int, until time.Time) []time.Duration {
	durations := make([][]time.Duration, callers)
	var running sync.WaitGroup
	for caller := range callers {
		running.Add(1)
		go func() {
			defer running.Done()
			for sent := time.Now(); sent.Before(until); sent = time.Now() {
				Check(propose(Must(json.Marshal(add{1}))))
				durations[caller] = append(durations[caller], time.Since(sent))
			}
		}()
	}
	running.Wait()
	return slices.Sorted(slices.Values(slices.Concat(durations...)))
}

// Arguments returns the directory, and the addresses of all members, beginning with this one.
func Arguments() (string, []string) {
	if len(os.Args) < 3 {
		log.Fatalf("usage: %s DIRECTORY OWN_ADDRESS OTHER_ADDRESS...", os.Args[0])
	}
	return os.Args[1], os.Args[2:]
}

// Serve answers one JSON request per line, as benchmarks/library/member.py does.
// Callers are goroutines.
func Serve(propose func([]byte) error, leads func() bool) {
	for requests := json.NewDecoder(os.Stdin); requests.More(); {
		var request struct {
			Callers int
			Seconds float64
		}
		Check(requests.Decode(&request))
		began := time.Now()
		length := time.Duration(request.Seconds * float64(time.Second))
		durations := load(propose, request.Callers, began.Add(length))
		answer := map[string]any{
			"leads":   leads(),
			"count":   len(durations),
			"seconds": time.Since(began).Seconds(),
		}
		if len(durations) > 0 {
			answer["p99_ms"] = durations[len(durations)*99/100].Seconds() * 1000
		}
		Check(json.NewEncoder(os.Stdout).Encode(answer))
	}
}
