// One dqlite member with callers. It takes the arguments and requests of member.py.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"math/rand"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/canonical/go-dqlite/app"
	"github.com/canonical/go-dqlite/client"
)

var ctx = context.Background()

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func waitForVoters(member *app.App) {
	leader := must(member.Leader(ctx))
	defer leader.Close()
	for voters := 0; voters < 3; time.Sleep(100 * time.Millisecond) {
		voters = 0
		for _, node := range must(leader.Cluster(ctx)) {
			if node.Role == client.Voter {
				voters++
			}
		}
	}
}

// measure prints the number of calls and the seconds that they took.
func measure(callers int, seconds float64, call func()) int64 {
	var count int64
	var running sync.WaitGroup
	began := time.Now()
	for i := 0; i < callers; i++ {
		running.Add(1)
		go func() {
			defer running.Done()
			for time.Since(began).Seconds() < seconds {
				call()
				atomic.AddInt64(&count, 1)
			}
		}()
	}
	running.Wait()
	fmt.Printf("[%d, %f]\n", count, time.Since(began).Seconds())
	return count
}

func main() {
	member := must(app.New(os.Args[1], app.WithAddress(os.Args[2]), app.WithCluster(os.Args[3:]),
		app.WithRolesAdjustmentFrequency(time.Second)))
	check(member.Ready(ctx))
	var writers *sql.DB
	var insert, update, read, readToWrite *sql.Stmt
	var rows int64
	value := strings.Repeat("x", 100)
	for {
		var request string
		var callers int
		var seconds float64
		if count, _ := fmt.Scanln(&request, &callers, &seconds); count == 0 {
			return
		}
		switch request {
		case "ready":
			fmt.Println("null")
		case "prepare":
			waitForVoters(member)
			// dqlite runs one write at a time; further connections get "database is locked".
			writers = must(member.Open(ctx, "bench"))
			readers := must(member.Open(ctx, "bench"))
			writers.SetMaxOpenConns(1)
			readers.SetMaxIdleConns(1000)
			must(writers.Exec("CREATE TABLE items (id INTEGER PRIMARY KEY, value TEXT)"))
			insert = must(writers.Prepare("INSERT INTO items (value) VALUES (?)"))
			update = must(writers.Prepare("UPDATE items SET value = ? WHERE id = ?"))
			readToWrite = must(writers.Prepare("SELECT value FROM items WHERE id = ?"))
			read = must(readers.Prepare("SELECT value FROM items WHERE id = ?"))
			fmt.Println("null")
		case "inserts":
			rows += measure(callers, seconds, func() { must(insert.Exec(value)) })
		case "transactions":
			rows += measure(callers, seconds, func() {
				transaction := must(writers.Begin())
				keys := []int64{1 + rand.Int63n(rows), 1 + rand.Int63n(rows)}
				for _, key := range keys {
					var found string
					check(transaction.Stmt(readToWrite).QueryRow(key).Scan(&found))
					if found != value {
						log.Fatal("a read returned a wrong value")
					}
				}
				for _, key := range keys {
					must(transaction.Stmt(update).Exec(value, key))
				}
				must(transaction.Stmt(insert).Exec(value))
				check(transaction.Commit())
			})
		case "reads", "local_reads":
			measure(callers, seconds, func() {
				var found string
				check(read.QueryRow(1 + rand.Int63n(rows)).Scan(&found))
				if found != value {
					log.Fatal("a read returned a wrong value")
				}
			})
		}
	}
}
