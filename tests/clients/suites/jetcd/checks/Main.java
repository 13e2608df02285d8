package checks;

import static checks.Checks.bytes;
import static checks.Checks.check;
import static checks.Checks.equal;
import static checks.Checks.failure;

import io.etcd.jetcd.Client;
import java.io.File;
import java.io.IOException;

/** Runs all checks against the URLs in its arguments. */
public final class Main {
  private Main() {}

  /** Exits with status 0 if all checks were run, whatever their results. */
  public static void main(String[] urls) {
    try (Client client = connect(urls, true);
        Client anonymous = connect(urls, false)) {
      var store = new Store(client);
      Keys.run(store);
      Watches.run(store);
      Leases.run(store);
      Locks.run(store);
      check("TLS: a client without a certificate cannot write", () -> {
        failure(anonymous.getKVClient().put(bytes("anonymous"), bytes("")));
        equal(0L, store.count("anonymous"));
      });
      Failover.run(store);
    } catch (Exception | AssertionError error) {
      error.printStackTrace();
      System.exit(1);
    }
    // Threads of the client would keep the process running.
    System.exit(0);
  }

  private static Client connect(String[] urls, boolean hasCertificate) throws IOException {
    return Client.builder()
        .endpoints(urls)
        .authority("localhost")
        // All streams then use the machine that is killed.
        .loadBalancerPolicy("pick_first")
        .waitForReady(hasCertificate)
        .sslContext(tls -> {
          tls.trustManager(new File("ca.crt"));
          if (hasCertificate) {
            tls.keyManager(new File("client.crt"), new File("client.key"));
          }
        })
        .build();
  }
}
