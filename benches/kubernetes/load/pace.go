// When the operations of a load are sent: back to back, until a stock is used up, or on a schedule.

package main

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The number of requests in progress while a load is prepared.
const preparers = 64

// A load can run any number of rounds.
type load struct {
	// restore, if present, writes what a round uses up. It is not measured.
	restore func()
	// run runs a round until a time, and returns the latency of each operation.
	run func(end time.Time) []time.Duration
}

// An operation gets a connection, and the number of its worker or item.
type operation func(client *clientv3.Client, number int)

// prepare precedes each round. It returns when all members have applied all writes.
func (l load) prepare() {
	if l.restore != nil {
		l.restore()
	}
	for _, client := range clients {
		revision(client)
	}
}

// beside returns a load during which another one runs, whose operations do not count.
func (l load) beside(other load) load {
	return load{l.restore, func(end time.Time) []time.Duration {
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { other.run(end) })
		return l.run(end)
	}}
}

// awaiting returns a load whose rounds last until the events of their writes have arrived.
func (l load) awaiting(unseen *sync.WaitGroup) load {
	return load{l.restore, func(end time.Time) []time.Duration {
		defer unseen.Wait()
		return l.run(end)
	}}
}

// repeat returns a load in which each of several workers repeats an operation.
func repeat(workers int, operate operation) load {
	return repeatWhile(workers, func(worker int) bool {
		operate(clientOf(worker), worker)
		return true
	})
}

// consume returns a load that applies an operation once to each item. A round ends early if no item is left.
// Before a round, restore gets the number of items to write, from the first on.
func consume(workers, items int, restore func(used int), operate operation) load {
	var taken atomic.Int64
	taken.Store(int64(items))
	consuming := repeatWhile(workers, func(worker int) bool {
		item := int(taken.Add(1)) - 1
		if item < items {
			operate(clientOf(worker), item)
		}
		return item < items
	})
	consuming.restore = func() { restore(min(int(taken.Swap(0)), items)) }
	return consuming
}

// repeatWhile returns a load in which each worker repeats a step, until that finds nothing to do.
func repeatWhile(workers int, step func(worker int) bool) load {
	return load{run: func(end time.Time) []time.Duration {
		latencies := make([][]time.Duration, workers)
		var running sync.WaitGroup
		for worker := range workers {
			running.Go(func() {
				for begun := time.Now(); begun.Before(end) && step(worker); begun = time.Now() {
					latencies[worker] = append(latencies[worker], time.Since(begun))
				}
			})
		}
		running.Wait()
		return slices.Concat(latencies...)
	}}
}

// schedule returns a load that starts operations at a fixed rate, whether the earlier ones have ended or not.
// The latency counts from the scheduled time, so a stall shows in every operation that it delays.
func schedule(perSecond int, operate operation) load {
	interval := time.Second / time.Duration(perSecond)
	return load{run: func(end time.Time) []time.Duration {
		begun := time.Now()
		latencies := make([]time.Duration, end.Sub(begun)/interval+1)
		var running sync.WaitGroup
		for number := range latencies {
			due := begun.Add(time.Duration(number) * interval)
			time.Sleep(time.Until(due))
			running.Go(func() {
				operate(clientOf(number), number)
				latencies[number] = time.Since(due)
			})
		}
		running.Wait()
		return latencies
	}}
}

// forEach applies an operation to many items at once, to prepare a load.
func forEach(items int, operate operation) {
	var running sync.WaitGroup
	for worker := range preparers {
		running.Go(func() {
			for item := worker; item < items; item += preparers {
				operate(clients[0], item)
			}
		})
	}
	running.Wait()
}
