// The loads that read keys, at the current revision or an old one.

package main

import (
	"math/rand/v2"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const pageKeys = 500

func (r resource) gets(workers int, options ...clientv3.OpOption) load {
	return repeat(workers, func(client *clientv3.Client, _ int) {
		response := must(client.Get(ctx, r.anyKey(), options...))
		require(len(response.Kvs) == 1 && len(response.Kvs[0].Value) == r.bytes, "a value is missing")
	})
}

// oldGets reads overwritten keys, each at the revision that created it.
func (r resource) oldGets(workers int) load {
	revisions := r.create()
	r.create()
	return repeat(workers, func(client *clientv3.Client, _ int) {
		number := rand.N(r.keys)
		kvs := must(client.Get(ctx, r.key(number), clientv3.WithRev(revisions[number]))).Kvs
		require(len(kvs) == 1 && kvs[0].Version == 1 && len(kvs[0].Value) == r.bytes, "an old value is missing")
	})
}

// earlierGets reads random keys as they were before as many random overwrites as there are keys.
func (r resource) earlierGets(workers int) load {
	before := slices.Max(r.create())
	forEach(r.keys, r.put)
	return r.gets(workers, clientv3.WithRev(before))
}

// readTxns sends transactions that check that a key exists, and read several others.
func (r resource) readTxns(workers, keys int) load {
	return repeat(workers, func(client *clientv3.Client, _ int) {
		gets := make([]clientv3.Op, keys)
		for at := range gets {
			gets[at] = clientv3.OpGet(r.anyKey())
		}
		exists := clientv3.Compare(clientv3.Version(r.anyKey()), ">", 0)
		response := must(client.Txn(ctx).If(exists).Then(gets...).Commit())
		require(len(response.Responses) == keys, "a key is missing")
	})
}

// page reads a full page from a key on. The revision 0 is the current one.
func (r resource) page(client *clientv3.Client, key string, revision int64, options ...clientv3.OpOption) *clientv3.GetResponse {
	end := clientv3.WithRange(clientv3.GetPrefixRangeEnd(r.prefix))
	options = append([]clientv3.OpOption{end, clientv3.WithLimit(pageKeys), clientv3.WithRev(revision)}, options...)
	page := must(client.Get(ctx, key, options...))
	require(len(page.Kvs) == pageKeys, "a page is incomplete")
	return page
}

// lists reads all keys again and again, each time at the revision of the first page. An operation is a page.
func (r resource) lists(workers int, options ...clientv3.OpOption) load {
	type cursor struct {
		key      string
		revision int64
	}
	cursors := slices.Repeat([]cursor{{key: r.prefix}}, workers)
	return repeat(workers, func(client *clientv3.Client, worker int) {
		at := &cursors[worker]
		page := r.page(client, at.key, at.revision, options...)
		at.key = string(page.Kvs[pageKeys-1].Key) + "\x00"
		if !page.More {
			*at = cursor{key: r.prefix}
		} else if at.revision == 0 {
			at.revision = page.Header.Revision
		}
	})
}

// oldFirstPages reads the first page at the revision before all keys were overwritten.
func (r resource) oldFirstPages() load {
	before := slices.Max(r.create())
	r.create()
	return repeat(1, func(client *clientv3.Client, _ int) {
		page := r.page(client, r.prefix, before)
		require(page.Count == int64(r.keys) && page.Kvs[0].Version == 1, "a page is not the old one")
	})
}

// streamedLists reads all keys with one call of RangeStream.
func (r resource) streamedLists() load {
	return repeat(1, func(client *clientv3.Client, _ int) {
		keys := 0
		for chunk := range must(client.GetStream(ctx, r.prefix, clientv3.WithPrefix())) {
			check(chunk.Err())
			keys += len(chunk.Kvs)
		}
		require(keys == r.keys, "a list is incomplete")
	})
}

func (r resource) counts(workers int) load {
	return repeat(workers, func(client *clientv3.Client, _ int) {
		response := must(client.Get(ctx, r.prefix, clientv3.WithPrefix(), clientv3.WithCountOnly()))
		require(response.Count == int64(r.keys), "a count is wrong")
	})
}
