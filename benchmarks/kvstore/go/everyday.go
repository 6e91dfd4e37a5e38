// Loads whose callers have a state or do not wait for each other: updates as kube-apiserver sends
// them, contended locks, and requests that arrive at a fixed rate.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	callersPerLock = 2
	keysPerCaller  = 8
	requestTimeout = 10 * time.Second
)

// request is one measured unit of work of the caller with this number.
type request func(number int, random *rand.Rand) error

// updates returns a request that replaces one of the caller's keys if its revision is unchanged.
// Each member has one watcher of all these keys, which asks for the previous values. The second
// result waits until every watcher has received every update.
func updates(cli *clientv3.Client, config clientv3.Config, callers int, value string) (request, func()) {
	revisions := make([]int64, callers*keysPerCaller)
	name := func(n int) string { return fmt.Sprintf("%supdated/%08d", prefix, n) }
	parallel(callers, len(revisions), func(n int) {
		revisions[n] = must(cli.Put(background, name(n), value)).Header.Revision
	})
	next := must(cli.Get(background, name(0))).Header.Revision + 1
	var sent atomic.Int64
	received := make([]atomic.Int64, len(config.Endpoints))
	for n, endpoint := range cli.Endpoints() {
		config.Endpoints = []string{endpoint}
		events := must(clientv3.New(config)).Watch(
			clientv3.WithRequireLeader(background), prefix+"updated/", clientv3.WithPrefix(),
			clientv3.WithPrevKV(), clientv3.WithRev(next), clientv3.WithCreatedNotify())
		<-events
		go func() {
			for response := range events {
				received[n].Add(int64(len(response.Events)))
			}
		}()
	}
	update := func(number int, random *rand.Rand) error {
		ctx, cancel := context.WithTimeout(background, requestTimeout)
		defer cancel()
		n := number*keysPerCaller + random.Intn(keysPerCaller)
		key := name(n)
		response, err := cli.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", revisions[n])).
			Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
		if err != nil {
			return err
		}
		if !response.Succeeded {
			return errors.New("an update had a conflict")
		}
		revisions[n] = response.Header.Revision
		sent.Add(1)
		return nil
	}
	return update, func() {
		deadline := time.Now().Add(requestTimeout)
		for n := range received {
			for received[n].Load() != sent.Load() {
				if time.Now().After(deadline) {
					log.Fatalf("a watcher has %d of %d events", received[n].Load(), sent.Load())
				}
				time.Sleep(time.Millisecond)
			}
		}
	}
}

// locks returns a request that acquires and releases a concurrency.Mutex, which the caller shares
// with another one. It fails if both hold the lock.
func locks(cli *clientv3.Client, callers int) request {
	mutexes := make([]*concurrency.Mutex, callers)
	holders := make([]atomic.Int32, callers)
	parallel(callers, callers, func(n int) {
		name := fmt.Sprintf("%slock/%d", prefix, n/callersPerLock)
		mutexes[n] = concurrency.NewMutex(must(concurrency.NewSession(cli)), name)
	})
	return func(number int, _ *rand.Rand) error {
		ctx, cancel := context.WithTimeout(background, requestTimeout)
		defer cancel()
		if err := mutexes[number].Lock(ctx); err != nil {
			return err
		}
		holder := &holders[number/callersPerLock]
		if holder.Add(1) != 1 {
			log.Fatal("two callers hold one lock")
		}
		holder.Add(-1)
		return mutexes[number].Unlock(ctx)
	}
}

// pace is drive for requests that arrive at a mean rate, with exponentially distributed gaps,
// whether earlier ones are answered or not. The gaps are the same in each run.
func pace(call request, rate, seconds float64) ([]time.Duration, result) {
	var mutex sync.Mutex
	var group sync.WaitGroup
	var all []time.Duration
	out := result{}
	gaps, start := rand.New(rand.NewSource(1)), time.Now()
	random := rand.New(sharedSource{})
	for due := 0.0; due < seconds; due += gaps.ExpFloat64() / rate {
		time.Sleep(time.Duration(due*float64(time.Second)) - time.Since(start))
		group.Add(1)
		go func() {
			defer group.Done()
			sent := time.Now()
			err := call(0, random)
			took := time.Since(sent)
			mutex.Lock()
			defer mutex.Unlock()
			if err == nil {
				all = append(all, took)
			} else if out.Errors++; out.FirstError == "" {
				out.FirstError = err.Error()
			}
		}()
	}
	group.Wait()
	return all, out
}

// sharedSource is a source of random numbers for many goroutines.
type sharedSource struct{}

func (sharedSource) Int63() int64 { return rand.Int63() }
func (sharedSource) Seed(int64)   {}
