// Watches like those of the API server, and the check that they miss nothing.

package main

import (
	"context"
	"log"
	"maps"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A watch follows the keys of a resource. Each event must continue from the previous one of its key.
type watch struct {
	resource *resource

	mutex sync.Mutex
	// The revision of each key.
	keys map[string]int64
	// The number of puts before the watch, and of those that it has seen.
	puts int64
}

func (r *resource) watch(client *clientv3.Client) *watch {
	keys, revision := r.currentKeys()
	w := &watch{resource: r, keys: keys, puts: r.puts.Load()}
	go w.follow(client, revision)
	return w
}

// currentKeys returns the revision of each key, and that of the store.
func (r *resource) currentKeys() (map[string]int64, int64) {
	keys := map[string]int64{}
	take := func(kv *mvccpb.KeyValue) { keys[string(kv.Key)] = kv.ModRevision }
	revision, err := list(context.Background(), r.prefix, 10_000, take, clientv3.WithKeysOnly())
	check(err)
	return keys, revision
}

// follow applies the events after a revision. The client resumes a watch whose connection breaks, but not
// one that a member without a leader cancels.
func (w *watch) follow(client *clientv3.Client, revision int64) {
	ctx := clientv3.WithRequireLeader(context.Background())
	for ; ; time.Sleep(retryPause) {
		options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(revision + 1)}
		for response := range client.Watch(ctx, w.resource.prefix, options...) {
			// A compaction can overtake the last event of a quiet resource. If it has dropped one, a check fails.
			revision = max(revision, response.CompactRevision-1)
			for _, event := range response.Events {
				w.apply(event)
				revision = event.Kv.ModRevision
			}
		}
	}
}

func (w *watch) apply(event *clientv3.Event) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	key, previous := string(event.Kv.Key), event.PrevKv.GetModRevision()
	if previous != w.keys[key] {
		log.Fatalf("a watch has %s at revision %d, but its next event follows %d", key, w.keys[key], previous)
	}
	if previous != 0 && len(event.PrevKv.Value) != w.resource.bytes {
		log.Fatalf("an event of %s lacks its previous value", key)
	}
	if event.Type == clientv3.EventTypeDelete {
		delete(w.keys, key)
	} else {
		w.keys[key] = event.Kv.ModRevision
		w.puts++
	}
}

// verify waits until the watch has all acknowledged puts, and the keys of the store.
func (w *watch) verify() {
	for begun := time.Now(); !w.isCurrent(); time.Sleep(retryPause) {
		if time.Since(begun) > retryTimeout {
			log.Fatalf("a watch of %s has missed changes", w.resource.prefix)
		}
	}
}

func (w *watch) isCurrent() bool {
	keys, _ := w.resource.currentKeys()
	w.mutex.Lock()
	defer w.mutex.Unlock()
	return w.puts >= w.resource.puts.Load() && maps.Equal(w.keys, keys)
}
