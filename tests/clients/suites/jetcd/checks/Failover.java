package checks;

import static checks.Checks.await;
import static checks.Checks.bytes;
import static checks.Checks.check;
import static checks.Checks.equal;
import static checks.Checks.eventually;

import io.etcd.jetcd.Lock;
import io.etcd.jetcd.support.Observers;

/** A watch, a lease and a lock outlast the leader to which the client is connected. */
final class Failover {
  private static final long LEASE_S = 15;

  private Failover() {}

  static void run(Store store) throws Exception {
    Lock locks = store.client().getLockClient();
    long lease = store.putLeased("session", LEASE_S);
    store.client().getLeaseClient().keepAlive(lease, Observers.observer(response -> {}));
    var held = await(locks.lock(bytes("held"), lease));
    try (var watch = new Recorder(store, "resumed", store.put("resumed", "1"))) {
      watch.expect("PUT >1");
      var before = await(store.kv().get(bytes("resumed"))).getHeader();
      System.out.println("KILL THE LEADER");

      check("failover: another machine serves the keys, in a later term", () -> {
        eventually("another machine", () -> {
          var now = await(store.kv().get(bytes("resumed"))).getHeader();
          return now.getMemberId() != before.getMemberId()
              && now.getRaftTerm() > before.getRaftTerm();
        });
        equal(before.getRevision() + 1, store.put("resumed", "2"));
      });
      check("failover: a watch has every event once", () -> {
        store.put("resumed", "3");
        watch.expect("PUT 1>2", "PUT 2>3");
      });
    }
    check("failover: keep-alives continue", () -> {
      store.outlive(LEASE_S + 2);
      equal(1L, store.count("session"));
    });
    check("failover: a lock stays held until the unlock", () -> {
      var waiting = store.queueFor("held");
      long released = await(locks.unlock(held.getKey())).getHeader().getRevision();
      equal(true, await(waiting).getHeader().getRevision() >= released);
    });
  }
}
