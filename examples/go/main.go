// Example: keys, watches, leases, locks and transactions. docs/develop/go.md explains it.
//
// Start a machine with `etcd`. Then install the library, and run this:
//
//	go get go.etcd.io/etcd/client/v3
//	go run .
//
// For a cluster with TLS and users:
//
//	export ENDPOINTS=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 CA_FILE=ca.crt TOKEN_FILE=token
package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func main() {
	client := connect()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	putAndGet(ctx, client)
	watch(ctx, client)
	register(ctx, client)
	writeReport(ctx, client)
	switchDatabase(ctx, client)
}

func connect() *clientv3.Client {
	config := clientv3.Config{
		Endpoints: strings.Split(cmp.Or(os.Getenv("ENDPOINTS"), "127.0.0.1:2379"), ","),
		// Without pings, a watch would not notice that its machine has lost power.
		DialKeepAliveTime: 10 * time.Second,
	}
	if file := os.Getenv("CA_FILE"); file != "" {
		tls, err := transport.TLSInfo{TrustedCAFile: file}.ClientConfig()
		check(err)
		config.TLS = tls
	}
	if file := os.Getenv("TOKEN_FILE"); file != "" {
		token, err := os.ReadFile(file)
		check(err)
		config.Token = strings.TrimSpace(string(token))
	}

	client, err := clientv3.New(config)
	check(err)
	return client
}

func putAndGet(ctx context.Context, client *clientv3.Client) {
	_, err := client.Put(ctx, "/shop/db", "10.0.0.5")
	check(err)
	response, err := client.Get(ctx, "/shop/db")
	check(err)
	fmt.Printf("/shop/db is %s\n", response.Kvs[0].Value)
}

func watch(ctx context.Context, client *clientv3.Client) {
	stock, err := client.Get(ctx, "/shop/stock/", clientv3.WithPrefix())
	check(err)

	// These changes happen before the watch starts.
	_, err = client.Put(ctx, "/shop/stock/apples", "5")
	check(err)
	_, err = client.Delete(ctx, "/shop/stock/apples")
	check(err)

	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel() // This ends the watch.
	start := clientv3.WithRev(stock.Header.Revision + 1)
	for response := range client.Watch(ctx, "/shop/stock/", clientv3.WithPrefix(), start) {
		check(response.Err())
		for _, event := range response.Events {
			if event.Type == clientv3.EventTypeDelete {
				fmt.Printf("%s was deleted\n", event.Kv.Key)
				return
			}
			fmt.Printf("%s was set to %s\n", event.Kv.Key, event.Kv.Value)
		}
	}
	check(ctx.Err())
}

func register(ctx context.Context, client *clientv3.Client) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(15))
	check(err)
	_, err = client.Put(ctx, "/shop/workers/a", "10.0.0.7", clientv3.WithLease(session.Lease()))
	check(err)
	workers, err := client.Get(ctx, "/shop/workers/", clientv3.WithPrefix())
	check(err)
	fmt.Println("workers with the lease:", workers.Count)

	check(session.Close()) // This revokes the lease.
	workers, err = client.Get(ctx, "/shop/workers/", clientv3.WithPrefix())
	check(err)
	fmt.Println("workers without it:", workers.Count)
}

func writeReport(ctx context.Context, client *clientv3.Client) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(15))
	check(err)
	defer session.Close() // This releases the lock.

	mutex := concurrency.NewMutex(session, "/locks/report")
	check(mutex.Lock(ctx))
	for _, page := range []int{1, 2} {
		check(session.Ctx().Err()) // This fails if the lock was lost.
		fmt.Printf("writing page %d with fencing token %d\n", page, mutex.Header().Revision)
	}
}

func switchDatabase(ctx context.Context, client *clientv3.Client) {
	response, err := client.Get(ctx, "/shop/db")
	check(err)
	old := response.Kvs[0]

	unchanged := clientv3.Compare(clientv3.ModRevision("/shop/db"), "=", old.ModRevision)
	setDatabase := clientv3.OpPut("/shop/db", "10.0.0.6")
	setStandby := clientv3.OpPut("/shop/standby", string(old.Value))
	for _, attempt := range []int{1, 2} {
		result, err := client.Txn(ctx).If(unchanged).Then(setDatabase, setStandby).Commit()
		check(err)
		fmt.Printf("attempt %d succeeded: %t\n", attempt, result.Succeeded)
	}
}

// check keeps the example short. A real program would return the error.
func check(err error) {
	if err != nil {
		panic(err)
	}
}
