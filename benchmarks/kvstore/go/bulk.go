// The tasks of benchmarks.bulk. Each prepares what it needs, calls begin, does a fixed amount of
// work, checks the responses, and returns the number of units (requests, keys) that it has done.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"math/rand"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const txnPuts = 100

var background = context.Background()

type bulk struct {
	*clientv3.Client
	keys  int // in the store
	size  int // of the task
	value string
	begin func()
}

var tasks = map[string]func(bulk) int{
	"load": bulk.load, "count": bulk.count, "page": bulk.page, "range": bulk.whole,
	"old-range": bulk.oldRange, "list": bulk.list, "put": bulk.put, "get": bulk.get,
	"mixed": bulk.mixed, "resume": bulk.resume, "renew": bulk.renew, "delete": bulk.delete,
	"revoke": bulk.revoke, "compact": bulk.compact, "snapshot": bulk.snapshot,
	"defragment": bulk.defragment, "recent-range": bulk.recentRange, "keys": bulk.keysOnly,
}

func runTask(cli *clientv3.Client, name string, keys, size, value int, told func()) {
	task, known := tasks[name]
	if !known {
		log.Fatalf("unknown task %q", name)
	}
	term := func() uint64 { return must(cli.Get(background, "term")).Header.RaftTerm }
	var start time.Time
	var before uint64
	units := task(bulk{cli, keys, size, strings.Repeat("v", value), func() {
		before = term()
		told()
		time.Sleep(100 * time.Millisecond) // The caller reads the servers' CPU time.
		start = time.Now()
	}})
	seconds := time.Since(start).Seconds()
	if endpoints := cli.Endpoints(); len(endpoints) > 1 {
		for _, endpoint := range endpoints { // All members must have applied the work.
			must(must(clientv3.NewFromURL(endpoint)).Get(background, "term"))
		}
	}
	report(map[string]any{"units": units, "seconds": seconds, "elections": term() - before})
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func expect[N int | int64](what string, found N, wanted int) {
	if int(found) != wanted {
		log.Fatalf("%s: %d, expected %d", what, found, wanted)
	}
}

func keyAt(prefix string, number int) string {
	return fmt.Sprintf("%s%08d", prefix, number)
}

// parallel calls work(0) to work(count-1) from several callers, and returns count.
func parallel(callers, count int, work func(int)) int {
	var group sync.WaitGroup
	for caller := range callers {
		group.Add(1)
		go func() {
			defer group.Done()
			for number := caller; number < count; number += callers {
				work(number)
			}
		}()
	}
	group.Wait()
	return count
}

// repeat runs a request from one caller, 200 times in a store of 20,000 keys or more.
func (b bulk) repeat(request func(int)) int {
	b.begin()
	return parallel(1, min(200, b.keys/100), request)
}

func (b bulk) fill(prefix string, keys int, options ...clientv3.OpOption) {
	parallel(4, (keys+txnPuts-1)/txnPuts, func(txn int) {
		var puts []clientv3.Op
		for number := txn * txnPuts; number < min(keys, (txn+1)*txnPuts); number++ {
			puts = append(puts, clientv3.OpPut(keyAt(prefix, number), b.value, options...))
		}
		must(b.Txn(background).Then(puts...).Commit())
	})
}

// read gets the keys with the numbers [first, end), and checks their count.
func (b bulk) read(first, end int, options ...clientv3.OpOption) *clientv3.GetResponse {
	options = append(options, clientv3.WithRange(keyAt(prefix, end)))
	response := must(b.Get(background, keyAt(prefix, first), options...))
	expect("count", response.Count, end-first)
	return response
}

func (b bulk) readRandom(options ...clientv3.OpOption) *clientv3.GetResponse {
	first := rand.Intn(b.keys - b.size + 1)
	return b.read(first, first+b.size, options...)
}

func (b bulk) putRandom() int64 {
	return must(b.Put(background, keyAt(prefix, rand.Intn(b.keys)), b.value)).Header.Revision
}

func (b bulk) load() int {
	b.begin()
	b.fill(prefix, b.size)
	return b.size
}

func (b bulk) count() int {
	return b.repeat(func(int) { b.readRandom(clientv3.WithCountOnly()) })
}

func (b bulk) page() int {
	return b.repeat(func(int) {
		expect("keys", len(b.read(0, b.keys, clientv3.WithLimit(int64(b.size))).Kvs), b.size)
	})
}

func (b bulk) whole() int {
	return b.repeat(func(int) { expect("keys", len(b.readRandom().Kvs), b.size) })
}

func (b bulk) keysOnly() int {
	return b.repeat(func(int) {
		expect("keys", len(b.readRandom(clientv3.WithKeysOnly()).Kvs), b.size)
	})
}

func (b bulk) oldRange() int { return b.rangesDuringPuts(1) }

func (b bulk) recentRange() int { return b.rangesDuringPuts(10) }

func (b bulk) rangesDuringPuts(rangesPerPut int) int {
	const age = 100
	var revision int64
	parallel(8, age, func(int) { b.putRandom() })
	return b.repeat(func(turn int) {
		if turn%rangesPerPut == 0 {
			revision = b.putRandom() - age
		}
		expect("keys", len(b.readRandom(clientv3.WithRev(revision)).Kvs), b.size)
	})
}

// list reads pages at one revision as kube-apiserver does, with a put after each.
func (b bulk) list() int {
	const page = 500
	revision := b.putRandom()
	b.begin()
	for first := 0; first < b.size; first += page {
		response := b.read(first, b.keys, clientv3.WithLimit(page), clientv3.WithRev(revision))
		expect("keys", len(response.Kvs), min(page, b.keys-first))
		b.putRandom()
	}
	return 1
}

func (b bulk) put() int {
	b.begin()
	return parallel(64, b.size, func(int) { b.putRandom() })
}

func (b bulk) get() int {
	b.begin()
	return parallel(64, b.size, func(int) {
		expect("count", must(b.Get(background, keyAt(prefix, rand.Intn(b.keys)))).Count, 1)
	})
}

// mixed runs transactions that put keys, and delete those of the previous one by ranges.
func (b bulk) mixed() int {
	return b.repeat(func(turn int) {
		var operations []clientv3.Op
		for number := range b.size {
			operations = append(operations,
				clientv3.OpPut(keyAt("mixed/", (turn+1)*b.size+number), b.value),
				clientv3.OpDelete(keyAt("mixed/", turn*b.size+number), clientv3.WithPrefix()))
		}
		must(b.Txn(background).Then(operations...).Commit())
	})
}

// resume starts watches of different keys at a revision after which each was written ten times.
func (b bulk) resume() int {
	const writes = 10
	revision := b.putRandom()
	parallel(64, writes*b.size, func(number int) {
		must(b.Put(background, keyAt("watched/", number%b.size), b.value))
	})
	b.begin()
	parallel(b.size, b.size, func(number int) {
		events := 0
		key := keyAt("watched/", number)
		for response := range b.Watch(background, key, clientv3.WithRev(revision)) {
			if events += len(response.Events); events >= writes {
				break
			}
		}
		expect("events", events, writes)
	})
	return 1
}

// renew keeps leases alive on one stream, until each was renewed once.
func (b bulk) renew() int {
	const ttl = 3600
	leases := make([]clientv3.LeaseID, b.size)
	parallel(64, b.size, func(number int) { leases[number] = must(b.Grant(background, ttl)).ID })
	b.begin()
	parallel(b.size, b.size, func(number int) {
		response := <-must(b.KeepAlive(background, leases[number]))
		if response == nil {
			log.Fatal("a lease was not renewed in time")
		}
		expect("TTL", response.TTL, ttl)
	})
	return 1
}

func (b bulk) delete() int {
	b.begin()
	response := must(b.Delete(background, prefix, clientv3.WithRange(keyAt(prefix, b.size))))
	expect("deleted", response.Deleted, b.size)
	return 1
}

func (b bulk) revoke() int {
	lease := must(b.Grant(background, 3600)).ID
	b.fill("leased/", b.size, clientv3.WithLease(lease))
	b.begin()
	must(b.Revoke(background, lease))
	expect("count", must(b.Get(background, keyAt("leased/", b.size-1))).Count, 0)
	return 1
}

func (b bulk) compact() int {
	revision := b.putRandom()
	b.begin()
	must(b.Compact(background, revision, clientv3.WithCompactPhysical()))
	return 1
}

func (b bulk) snapshot() int {
	b.begin()
	must(io.Copy(io.Discard, must(b.Snapshot(background))))
	return 1
}

func (b bulk) defragment() int {
	b.begin()
	must(b.Defragment(background, b.Endpoints()[0]))
	return 1
}
