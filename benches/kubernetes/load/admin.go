// The loads that measure authentication and maintenance.

package main

import (
	"crypto/rand"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// The name of the user, and of its role.
const user = "load"

var password = rand.Text()

// logIn enables authentication, and connects again as a user who may read and write only a prefix.
func logIn(prefix string) {
	admin := clients[0]
	for _, name := range []string{"root", user} {
		must(admin.RoleAdd(ctx, name))
		must(admin.UserAdd(ctx, name, password))
		must(admin.UserGrantRole(ctx, name, name))
	}
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	must(admin.RoleGrantPermission(ctx, user, prefix, clientv3.GetPrefixRangeEnd(prefix), readWrite))
	must(admin.AuthEnable(ctx))
	for number, anonymous := range clients {
		config := clientv3.Config{Endpoints: anonymous.Endpoints(), Username: user, Password: password}
		clients[number] = must(clientv3.New(config))
		check(anonymous.Close())
	}
}

func authentications(workers int) load {
	return repeat(workers, func(client *clientv3.Client, _ int) {
		require(must(client.Authenticate(ctx, user, password)).Token != "", "a token is missing")
	})
}

// compactor compacts as the API server does: at an interval, up to the revision of an interval ago.
func compactor(interval time.Duration) load {
	return load{run: func(end time.Time) []time.Duration {
		for due := time.Now().Add(interval); due.Before(end); due = due.Add(interval) {
			old := revision(clients[0])
			time.Sleep(time.Until(due))
			must(clients[0].Compact(ctx, old))
		}
		return nil
	}}
}

// compactions compacts a history in steps, each of which is a transaction that has overwritten keys.
func (r resource) compactions(steps int) load {
	r.create()
	revisions := make([]int64, steps)
	restore := func(int) {
		for step := range revisions {
			revisions[step] = r.write(step*txnKeys%r.keys, txnKeys)
		}
	}
	return consume(1, steps, restore, func(client *clientv3.Client, step int) {
		must(client.Compact(ctx, revisions[step]))
	})
}

// maintenance returns the plain gRPC client of a connection. The client's own Status and HashKV open another
// connection for each call, and its Snapshot logs each call.
func maintenance(client *clientv3.Client) pb.MaintenanceClient {
	return pb.NewMaintenanceClient(client.ActiveConnection())
}

func snapshots() load {
	return repeat(1, func(client *clientv3.Client, _ int) {
		stream := must(maintenance(client).Snapshot(ctx, &pb.SnapshotRequest{}))
		require(len(must(stream.Recv()).Blob) > 0, "a snapshot is empty")
		for _, err := stream.Recv(); err != io.EOF; _, err = stream.Recv() {
			check(err)
		}
	})
}

// hashes writes a key before each HashKV, so that no store can repeat its last response.
func hashes() load {
	return repeat(1, func(client *clientv3.Client, worker int) {
		few.put(client, worker)
		must(maintenance(client).HashKV(ctx, &pb.HashKVRequest{}))
	})
}

func statuses(workers int) load {
	return repeat(workers, func(client *clientv3.Client, _ int) {
		require(must(maintenance(client).Status(ctx, &pb.StatusRequest{})).Leader != 0, "a member has no leader")
	})
}

func memberLists(workers int) load {
	return repeat(workers, func(client *clientv3.Client, _ int) {
		require(len(must(client.MemberList(ctx)).Members) > 0, "a member list is empty")
	})
}
