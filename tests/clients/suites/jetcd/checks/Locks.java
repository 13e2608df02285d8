package checks;

import static checks.Checks.await;
import static checks.Checks.bytes;
import static checks.Checks.check;
import static checks.Checks.equal;

import io.etcd.jetcd.Lock;

/** Mutual exclusion. */
final class Locks {
  private Locks() {}

  static void run(Store store) {
    Lock locks = store.client().getLockClient();
    check("locks: a second request waits for the unlock", () -> {
      var held = await(locks.lock(bytes("unlocked"), store.grant(600)));
      var waiting = store.queueFor("unlocked");
      long released = await(locks.unlock(held.getKey())).getHeader().getRevision();
      equal(true, await(waiting).getHeader().getRevision() >= released);
    });
    check("locks: a lock ends with its lease", () -> {
      long lease = store.grant(600);
      await(locks.lock(bytes("abandoned"), lease));
      var waiting = store.queueFor("abandoned");
      var revoked = await(store.client().getLeaseClient().revoke(lease));
      long released = revoked.getHeader().getRevision();
      equal(true, await(waiting).getHeader().getRevision() >= released);
    });
  }
}
