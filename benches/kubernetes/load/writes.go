// The keys and values of the loads, and the loads that change them.

package main

import (
	"encoding/binary"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const txnKeys = 100

// What follows the random part of a value.
var repeated = strings.Repeat("\x0a\x8f\x01managedFields:{f:spec:{f:containers:{}}}", 200)

// A resource is a number of keys with one prefix, and values of one size.
type resource struct {
	prefix      string
	keys, bytes int
	encrypted   bool
}

func (r resource) key(number int) string {
	return fmt.Sprintf("%sns-%02d/object-%06d", r.prefix, number%100, number)
}

func (r resource) anyKey() string {
	return r.key(rand.N(r.keys))
}

// value returns a new binary value. A quarter of it is random, or all of it if the resource is encrypted.
func (r resource) value() []byte {
	random := r.bytes / 4
	if r.encrypted {
		random = r.bytes
	}
	value := make([]byte, 0, r.bytes)
	for len(value) < random {
		value = binary.LittleEndian.AppendUint64(value, rand.Uint64())
	}
	return append(value, repeated[:r.bytes-len(value)]...)
}

// write puts a run of keys in one transaction, and returns its revision.
func (r resource) write(first, keys int, options ...clientv3.OpOption) int64 {
	var puts []clientv3.Op
	for number := first; number < first+keys; number++ {
		puts = append(puts, clientv3.OpPut(r.key(number), string(r.value()), options...))
	}
	return must(clients[0].Txn(ctx).Then(puts...).Commit()).Header.Revision
}

// create writes all keys, and returns their revisions.
func (r resource) create() []int64 {
	revisions := make([]int64, 0, r.keys)
	for first := 0; first < r.keys; first += txnKeys {
		revisions = append(revisions, slices.Repeat([]int64{r.write(first, txnKeys)}, txnKeys)...)
	}
	return revisions
}

// put is the operation that puts a random key.
func (r resource) put(client *clientv3.Client, _ int) {
	must(client.Put(ctx, r.anyKey(), string(r.value())))
}

func (r resource) puts(workers int) load {
	return repeat(workers, r.put)
}

// comparingPuts are slow to apply: each compares all keys first.
func (r resource) comparingPuts(workers int) load {
	allExist := clientv3.Compare(clientv3.Version(r.prefix), ">", 0).WithPrefix()
	return repeat(workers, func(client *clientv3.Client, _ int) {
		put := clientv3.OpPut(r.anyKey(), string(r.value()))
		require(must(client.Txn(ctx).If(allExist).Then(put).Commit()).Succeeded, "a key is missing")
	})
}

// scheduledPuts overwrites watched keys at a fixed rate.
func (r resource) scheduledPuts(perSecond, watches int) load {
	r.create()
	unseen := r.watchChanges(watches)
	return schedule(perSecond, func(client *clientv3.Client, number int) {
		unseen.Add(watches)
		r.put(client, number)
	}).awaiting(unseen)
}

// updates changes watched keys as the API server does: each only if it has the known revision.
func (r resource) updates(workers, watches int) load {
	revisions := r.create()
	unseen := r.watchChanges(watches)
	return repeat(workers, func(client *clientv3.Client, worker int) {
		number := rand.N(r.keys/workers)*workers + worker
		key := r.key(number)
		unseen.Add(watches)
		response := must(client.Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(key), "=", revisions[number])).
			Then(clientv3.OpPut(key, string(r.value()))).
			Else(clientv3.OpGet(key)).
			Commit())
		require(response.Succeeded, "an update has a conflict")
		revisions[number] = response.Header.Revision
	}).awaiting(unseen)
}

// watchChanges starts watches as the API server does, with previous values. A writer adds the events that it
// causes to the returned group, and the watches count them down.
func (r resource) watchChanges(watches int) *sync.WaitGroup {
	var unseen sync.WaitGroup
	r.watch(watches, func(_ int, event *clientv3.Event) {
		require(len(event.PrevKv.GetValue()) == r.bytes, "a previous value is missing")
		unseen.Done()
	}, clientv3.WithPrevKV())
	return &unseen
}

// deepCreates writes transactions of new keys. Each key has six random parts, and so directories of its own.
// Each round begins without such keys.
func deepCreates(workers int) load {
	deep := resource{prefix: "/deep", bytes: 64}
	creates := repeat(workers, func(client *clientv3.Client, _ int) {
		puts := make([]clientv3.Op, txnKeys)
		for number := range puts {
			key := deep.prefix
			for range 6 {
				key += fmt.Sprintf("/%08x", rand.Uint32())
			}
			puts[number] = clientv3.OpPut(key, string(deep.value()))
		}
		must(client.Txn(ctx).Then(puts...).Commit())
	})
	creates.restore = func() {
		for first := range 256 {
			must(clients[0].Delete(ctx, fmt.Sprintf("%s/%02x", deep.prefix, first), clientv3.WithPrefix()))
		}
	}
	return creates
}

func (r resource) deletes(workers int) load {
	restore := func(used int) {
		for first := 0; first < used; first += txnKeys {
			r.write(first, txnKeys)
		}
	}
	return consume(workers, r.keys, restore, func(client *clientv3.Client, number int) {
		require(must(client.Delete(ctx, r.key(number))).Deleted == 1, "a key to delete is missing")
	})
}

// group returns one of many small resources.
func group(number, keys int) resource {
	return resource{prefix: fmt.Sprintf("/groups/%05d/", number), keys: keys, bytes: small.bytes}
}

// prefixDeletes deletes one group of keys after the other.
func prefixDeletes(groups, keys int) load {
	restore := func(used int) {
		forEach(used, func(_ *clientv3.Client, number int) { group(number, keys).write(0, keys) })
	}
	return consume(1, groups, restore, func(client *clientv3.Client, number int) {
		response := must(client.Delete(ctx, group(number, keys).prefix, clientv3.WithPrefix()))
		require(response.Deleted == int64(keys), "a key to delete is missing")
	})
}

// largeDeletes deletes very many keys with one request. If that times out, it waits until they are gone.
func largeDeletes(keys int) load {
	all := resource{prefix: "/many/", keys: keys, bytes: 100}
	return consume(1, 1, func(int) { all.create() }, func(client *clientv3.Client, _ int) {
		_, err := client.Delete(ctx, all.prefix, clientv3.WithPrefix())
		if err != nil {
			log.Print("deleting: ", err)
		}
		// After a timeout, the deletion may still be in progress, and reads may time out too.
		for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(10 * time.Millisecond) {
			if left, err := client.Get(ctx, all.key(keys-1)); err == nil && left.Count == 0 {
				return
			}
			require(err != nil && time.Now().Before(deadline), "a deleted key is left")
		}
	})
}
