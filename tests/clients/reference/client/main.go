// Command client calls a server with the official Go client of etcd.
//
//	client [FLAGS] URL put COUNT BYTES   puts /0, /1 and so on, 40 at a time
//	client [FLAGS] URL watch KEY         prints each value of a key, from its first on
//	client [FLAGS] URL list LIMIT REV    streams the keys that begin with /, and prints the response
//
// It exits with status 1 after the first error.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
)

const (
	concurrentPuts = 40
	timeout        = time.Minute
)

var (
	authority  = flag.String("authority", "", "the value of :authority")
	compresses = flag.Bool("gzip", false, "compress requests")
	user       = flag.String("user", "", "NAME:PASSWORD")
)

func main() {
	flag.Parse()
	client, err := clientv3.New(config(flag.Arg(0)))
	check(err)
	switch flag.Arg(1) {
	case "put":
		put(client, number(flag.Arg(2)), number(flag.Arg(3)))
	case "list":
		list(client, int64(number(flag.Arg(2))), int64(number(flag.Arg(3))))
	default:
		watch(client, flag.Arg(2))
	}
}

func config(url string) clientv3.Config {
	var options []grpc.DialOption
	if *authority != "" {
		options = append(options, grpc.WithAuthority(*authority))
	}
	if *compresses {
		options = append(options, grpc.WithDefaultCallOptions(grpc.UseCompressor(gzip.Name)))
	}
	name, password, _ := strings.Cut(*user, ":")
	return clientv3.Config{
		Endpoints:   []string{url},
		DialTimeout: timeout,
		DialOptions: options,
		Username:    name,
		Password:    password,
	}
}

func put(client *clientv3.Client, count, bytes int) {
	var workers sync.WaitGroup
	for first := range concurrentPuts {
		workers.Go(func() {
			for key := first; key < count; key += concurrentPuts {
				ctx, cancel := context.WithTimeout(context.Background(), timeout)
				_, err := client.Put(ctx, fmt.Sprint("/", key), strings.Repeat("x", bytes))
				cancel()
				check(err)
			}
		})
	}
	workers.Wait()
}

func list(client *clientv3.Client, limit, revision int64) {
	stream, err := client.GetStream(
		context.Background(), "/", clientv3.WithPrefix(), clientv3.WithLimit(limit), clientv3.WithRev(revision))
	check(err)
	response, err := clientv3.GetStreamToGetResponse(stream)
	check(err)
	fmt.Println("revision", response.Header.Revision, "count", response.Count, "more", response.More)
	for _, found := range response.Kvs {
		fmt.Println(string(found.Key), len(found.Value), found.ModRevision)
	}
}

func watch(client *clientv3.Client, key string) {
	for response := range client.Watch(context.Background(), key, clientv3.WithRev(1)) {
		check(response.Err())
		for _, event := range response.Events {
			fmt.Printf("%s\n", event.Kv.Value)
		}
	}
	check(errors.New("the watch has ended without a reason"))
}

func number(text string) int {
	parsed, err := strconv.Atoi(text)
	check(err)
	return parsed
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
