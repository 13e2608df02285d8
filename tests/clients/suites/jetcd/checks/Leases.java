package checks;

import static checks.Checks.await;
import static checks.Checks.bytes;
import static checks.Checks.check;
import static checks.Checks.equal;
import static checks.Checks.eventually;
import static checks.Checks.failure;

import io.etcd.jetcd.Lease;
import io.etcd.jetcd.options.LeaseOption;
import io.etcd.jetcd.support.Observers;
import io.grpc.Status;
import java.util.List;

/** Revocation, expiry and keep-alives. */
final class Leases {
  private Leases() {}

  static void run(Store store) {
    Lease leases = store.client().getLeaseClient();
    check("leases: a lease lists its keys, and its revocation deletes them", () -> {
      long lease = store.putLeased("revoked", 600);
      var found = await(leases.timeToLive(lease, LeaseOption.builder().withAttachedKeys().build()));
      equal(List.of(bytes("revoked")), found.getKeys());
      equal(600L, await(leases.keepAliveOnce(lease)).getTTL());
      await(leases.revoke(lease));
      equal(0L, store.count("revoked"));
      equal(Status.Code.NOT_FOUND, failure(leases.revoke(lease)).getCode());
    });
    check("leases: a key lasts as long as its lease is kept alive", () -> {
      long lease = store.putLeased("alive", 5);
      var keepAlive = leases.keepAlive(lease, Observers.observer(response -> {}));
      store.outlive(6);
      equal(1L, store.count("alive"));
      keepAlive.close();
      eventually("the expiry", () -> store.count("alive") == 0);
    });
  }
}
