// The objects of Kubernetes, and the requests with which the API server writes and reads them.

package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"log"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	namespaces = 50
	pageKeys   = 500
	// The requests in flight while the objects are created.
	creators = 128
)

// What follows the random part of a value.
var repeated = strings.Repeat("\x0a\x8f\x01managedFields:{f:spec:{f:containers:{}}}", 200)

// A resource is a kind of object: keys with one prefix, and values of one size.
type resource struct {
	prefix string
	bytes  int
	// The last known revision of each object that create has written.
	revisions []atomic.Int64
	// The number of acknowledged puts.
	puts atomic.Int64
}

// create writes the objects of a resource, each with a request of its own.
func create(prefix string, count, bytes int) *resource {
	r := &resource{prefix: prefix, bytes: bytes, revisions: make([]atomic.Int64, count)}
	s := newSchedule()
	var running sync.WaitGroup
	for first := range creators {
		running.Go(func() {
			for number := first; number < count; number += creators {
				s.retry(r.updateInTurn(number))
			}
		})
	}
	running.Wait()
	return r
}

func (r *resource) namespace(number int) string {
	return fmt.Sprintf("%sns-%02d/", r.prefix, number%namespaces)
}

func (r *resource) key(number int) string {
	return fmt.Sprintf("%sobject-%06d", r.namespace(number), number)
}

// value returns a new binary value, of which a quarter is random.
func (r *resource) value() string {
	value := make([]byte, 0, r.bytes)
	for len(value) < r.bytes/4 {
		value = binary.LittleEndian.AppendUint64(value, rand.Uint64())
	}
	return string(append(value, repeated[:r.bytes-len(value)]...))
}

// An outcome says whether a put took place, and which revision its key has now.
type outcome struct {
	written  bool
	revision int64
}

// put writes an object if it has the known revision.
func (r *resource) put(ctx context.Context, number int, known int64, options ...clientv3.OpOption) (outcome, error) {
	key := r.key(number)
	response, err := anyClient().Txn(ctx).
		If(clientv3.Compare(clientv3.ModRevision(key), "=", known)).
		Then(clientv3.OpPut(key, r.value(), options...)).
		Else(clientv3.OpGet(key)).
		Commit()
	if err != nil {
		return outcome{}, err
	}
	if !response.Succeeded {
		return outcome{false, response.Responses[0].GetResponseRange().Kvs[0].ModRevision}, nil
	}
	r.puts.Add(1)
	return outcome{true, response.Header.Revision}, nil
}

// updateInTurn updates one object after the other. A conflict follows a put whose response was lost.
func (r *resource) updateInTurn(turn int) request {
	number := turn % len(r.revisions)
	return func(ctx context.Context) error {
		for {
			result, err := r.put(ctx, number, r.revisions[number].Load())
			if err != nil {
				return err
			}
			r.revisions[number].Store(result.revision)
			if result.written {
				return nil
			}
		}
	}
}

func (r *resource) updateAny(int) request {
	return r.updateInTurn(rand.N(len(r.revisions)))
}

func (r *resource) getAny(int) request {
	key := r.key(rand.N(len(r.revisions)))
	return func(ctx context.Context) error {
		response, err := anyClient().Get(ctx, key)
		if err == nil && (len(response.Kvs) != 1 || len(response.Kvs[0].Value) != r.bytes) {
			log.Fatalf("the value of %s is missing", key)
		}
		return err
	}
}

func (r *resource) listNamespace(turn int) request {
	return func(ctx context.Context) error {
		missing := (len(r.revisions) + namespaces - 1 - turn%namespaces) / namespaces
		_, err := list(ctx, r.namespace(turn), pageKeys, func(*mvccpb.KeyValue) { missing-- })
		if err == nil && missing != 0 {
			log.Fatalf("a list of %s lacks %d keys", r.namespace(turn), missing)
		}
		return err
	}
}

// list reads the keys with a prefix in pages, all at the revision of the first, which it returns.
func list(
	ctx context.Context, prefix string, limit int64, take func(*mvccpb.KeyValue), options ...clientv3.OpOption,
) (revision int64, err error) {
	client, from := anyClient(), prefix
	options = append(options, clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix)), clientv3.WithLimit(limit))
	for {
		page, err := client.Get(ctx, from, append(options, clientv3.WithRev(revision))...)
		if err != nil {
			return 0, err
		}
		for _, kv := range page.Kvs {
			take(kv)
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
		if !page.More {
			return revision, nil
		}
		from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}
