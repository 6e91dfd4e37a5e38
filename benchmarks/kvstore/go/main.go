// A load generator on etcd's own Go client: CALLERS goroutines share one client, each sends its next
// request when the last is answered. After the warm-up it prints "measuring", so that whoever
// started it can look at the servers' CPU time; at the end one JSON object with the count, the time
// and every quantile that the report needs. Requests of the warm-up are not in it.
//
// Usage: load -endpoints A,B,C -operation NAME -callers N -warmup S -seconds S
//
//	-keys K -value B
//
// With -operation watch the callers put while -watchers N watch, on -streams N: see watch.go.
// For -operation update, -operation lock and -rate, see everyday.go.
// With -task NAME -size N it does a fixed amount of work: see bulk.go.
package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"os"
	"sort"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

type result struct {
	Operations int     `json:"operations"`
	Errors     int     `json:"errors"`
	Seconds    float64 `json:"seconds"`
	P50ms      float64 `json:"p50_ms"`
	P99ms      float64 `json:"p99_ms"`
	MaxMs      float64 `json:"max_ms"`
	ClientCPUs float64 `json:"client_cpu_s"`
	FirstError string  `json:"first_error"`
}

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "client addresses")
	operation := flag.String("operation", "put", "put, get, serializable, mixed, txn, update, lock, keepalive or watch")
	rate := flag.Float64("rate", 0, "requests per second, instead of callers")
	user := flag.String("user", "", "NAME:PASSWORD; also selects TLS, without verification")
	writers := flag.Int("writers", 0, "further callers, which put and are not measured")
	callers := flag.Int("callers", 1, "requests in flight")
	warmup := flag.Float64("warmup", 0.5, "how long before measuring, in seconds")
	seconds := flag.Float64("seconds", 5, "how long, in seconds")
	keys := flag.Int("keys", 1000, "how many keys")
	value := flag.Int("value", 256, "bytes of a value")
	watchers := flag.Int("watchers", 1000, "how many watch (operation watch)")
	streams := flag.Int("streams", 10, "over how many streams they are spread")
	task := flag.String("task", "", "a task of bulk.go, instead of an operation")
	size := flag.Int("size", 1, "keys, watches or leases in the task")
	flag.Parse()

	config := clientv3.Config{
		Endpoints:   strings.Split(*endpoints, ","),
		DialTimeout: 10 * time.Minute, // It also limits the wait for a first lease renewal.
	}
	if *user != "" {
		config.Username, config.Password, _ = strings.Cut(*user, ":")
		config.TLS = &tls.Config{InsecureSkipVerify: true}
	}
	cli, err := clientv3.New(config)
	if err != nil {
		log.Fatal(err)
	}
	defer cli.Close()
	told := func() { fmt.Println("measuring") }
	if *task != "" {
		runTask(cli, *task, *keys, *size, *value, told)
		return
	}
	if *operation == "watch" {
		out, err := runWatch(
			cli, *watchers, *streams, *callers, *keys, *value, *warmup, *seconds, told)
		if err != nil {
			log.Fatal(err)
		}
		report(out)
		return
	}
	var call request
	finish := func() {}
	switch *operation {
	case "update":
		call, finish = updates(cli, config, *callers, strings.Repeat("v", *value))
	case "lock":
		call = locks(cli, *callers)
	default:
		call = must(caller(cli, *operation, *keys, strings.Repeat("v", *value)))
	}
	run := func(seconds float64) ([]time.Duration, result) {
		defer finish()
		if *rate > 0 {
			return pace(call, *rate, seconds)
		}
		return drive(call, *callers, seconds)
	}

	for number := range *writers {
		go write(cli.Endpoints(), number, *keys, strings.Repeat("v", *value))
	}
	run(*warmup)
	told()
	before := cpuSeconds()
	start := time.Now()
	all, out := run(*seconds)
	out.Seconds = time.Since(start).Seconds()
	out.ClientCPUs = cpuSeconds() - before
	out.measured(all)
	report(out)
}

// write puts keys through its own connection to one member, until the process ends.
func write(endpoints []string, number, keys int, value string) {
	cli := must(clientv3.NewFromURL(endpoints[number%len(endpoints)]))
	for random := rand.New(rand.NewSource(rand.Int63())); ; {
		must(cli.Put(background, keyOf(random, keys), value))
	}
}

// measured notes the times of all requests.
func (r *result) measured(all []time.Duration) {
	r.Operations = len(all)
	sort.Slice(all, func(i, j int) bool { return all[i] < all[j] })
	r.P50ms, r.P99ms, r.MaxMs = quantile(all, 0.5), quantile(all, 0.99), quantile(all, 1)
}

func report(out any) {
	if err := json.NewEncoder(os.Stdout).Encode(out); err != nil {
		log.Fatal(err)
	}
}

// drive runs all callers for a while; it returns the time that each good request took, and what
// went wrong.
func drive(call request, callers int, seconds float64) ([]time.Duration, result) {
	var mutex sync.Mutex
	var group sync.WaitGroup
	var all []time.Duration
	out := result{}
	deadline := time.Now().Add(time.Duration(seconds * float64(time.Second)))
	for number := 0; number < callers; number++ {
		group.Add(1)
		go func(seed int64) {
			defer group.Done()
			random := rand.New(rand.NewSource(seed))
			var mine []time.Duration
			failed, first := 0, ""
			for time.Now().Before(deadline) {
				sent := time.Now()
				if err := call(number, random); err != nil {
					failed++
					if first == "" {
						first = err.Error()
					}
					continue
				}
				mine = append(mine, time.Since(sent))
			}
			mutex.Lock()
			defer mutex.Unlock()
			all = append(all, mine...)
			out.Errors += failed
			if out.FirstError == "" {
				out.FirstError = first
			}
		}(rand.Int63())
	}
	group.Wait()
	return all, out
}

// cpuSeconds is this process's own CPU time, user and system.
func cpuSeconds() float64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}

func caller(cli *clientv3.Client, operation string, keys int, value string) (request, error) {
	run := func(op func(*rand.Rand) clientv3.Op) request {
		return func(_ int, random *rand.Rand) error {
			ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
			defer cancel()
			_, err := cli.Do(ctx, op(random))
			return err
		}
	}
	switch operation {
	case "put":
		return run(func(r *rand.Rand) clientv3.Op { return clientv3.OpPut(keyOf(r, keys), value) }), nil
	case "get":
		return run(func(r *rand.Rand) clientv3.Op { return clientv3.OpGet(keyOf(r, keys)) }), nil
	case "serializable":
		return run(func(r *rand.Rand) clientv3.Op {
			return clientv3.OpGet(keyOf(r, keys), clientv3.WithSerializable())
		}), nil
	case "mixed":
		return run(func(r *rand.Rand) clientv3.Op {
			if r.Intn(10) == 0 {
				return clientv3.OpPut(keyOf(r, keys), value)
			}
			return clientv3.OpGet(keyOf(r, keys))
		}), nil
	case "txn": // The form of kube-apiserver's updates. All keys exist, so that each one writes.
		return run(func(r *rand.Rand) clientv3.Op {
			key := keyOf(r, keys)
			return clientv3.OpTxn(
				[]clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(key), ">", 0)},
				[]clientv3.Op{clientv3.OpPut(key, value)}, []clientv3.Op{clientv3.OpGet(key)})
		}), nil
	case "keepalive": // KeepAliveOnce opens a stream for each call.
		leases := make([]clientv3.LeaseID, 64)
		parallel(len(leases), len(leases), func(n int) { leases[n] = must(cli.Grant(background, 3600)).ID })
		return func(_ int, r *rand.Rand) error {
			_, err := cli.KeepAliveOnce(background, leases[r.Intn(len(leases))])
			return err
		}, nil
	}
	return nil, fmt.Errorf("unknown operation %q", operation)
}

func keyOf(random *rand.Rand, keys int) string {
	return fmt.Sprintf("%s%08d", prefix, random.Intn(keys))
}

func quantile(sorted []time.Duration, q float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	index := int(q * float64(len(sorted)))
	if index >= len(sorted) {
		index = len(sorted) - 1
	}
	return float64(sorted[index].Microseconds()) / 1000
}
