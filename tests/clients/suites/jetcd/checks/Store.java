package checks;

import static checks.Checks.await;
import static checks.Checks.bytes;
import static checks.Checks.equal;
import static checks.Checks.eventually;

import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.lock.LockResponse;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import java.util.concurrent.Future;

/** A client, with blocking forms of the calls that many checks make. */
record Store(Client client) {
  KV kv() {
    return client.getKVClient();
  }

  /** Returns the revision of the write. */
  long put(String key, String value) throws Exception {
    return await(kv().put(bytes(key), bytes(value))).getHeader().getRevision();
  }

  long count(String prefix) throws Exception {
    var option = GetOption.builder().isPrefix(true).withCountOnly(true).build();
    return await(kv().get(bytes(prefix), option)).getCount();
  }

  long grant(long seconds) throws Exception {
    return await(client.getLeaseClient().grant(seconds)).getID();
  }

  /** Writes a key with a new lease, and returns the lease. */
  long putLeased(String key, long seconds) throws Exception {
    long lease = grant(seconds);
    await(kv().put(bytes(key), bytes(""), PutOption.builder().withLeaseId(lease).build()));
    return lease;
  }

  /** Waits until a new lease has expired. Older ones of that lifetime would have, too. */
  void outlive(long seconds) throws Exception {
    putLeased("expiring", seconds);
    eventually("an expiry", () -> count("expiring") == 0);
  }

  /** Requests a lock that has one holder, and returns once the request is queued. */
  Future<LockResponse> queueFor(String name) throws Exception {
    var waiting = client.getLockClient().lock(bytes(name), grant(600));
    eventually("a second key of " + name, () -> count(name + "/") == 2);
    equal(false, waiting.isDone());
    return waiting;
  }
}
