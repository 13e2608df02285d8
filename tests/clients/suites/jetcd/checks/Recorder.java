package checks;

import static checks.Checks.bytes;
import static checks.Checks.equal;

import io.etcd.jetcd.Watch;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.watch.WatchEvent;
import io.etcd.jetcd.watch.WatchResponse;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** A watch of one key, and what it has received. */
final class Recorder implements AutoCloseable {
  final CompletableFuture<Throwable> firstError = new CompletableFuture<>();
  final CompletableFuture<Long> firstProgress = new CompletableFuture<>();
  final Watch.Watcher watcher;
  private final BlockingQueue<String> events = new LinkedBlockingQueue<>();

  Recorder(Store store, String key, long revision) {
    var option = WatchOption.builder().withRevision(revision).withPrevKV(true).build();
    Watch watch = store.client().getWatchClient();
    watcher = watch.watch(bytes(key), option, this::receive, firstError::complete);
  }

  private void receive(WatchResponse response) {
    if (response.isProgressNotify()) {
      firstProgress.complete(response.getHeader().getRevision());
    }
    for (WatchEvent event : response.getEvents()) {
      String change = event.getPrevKV().getValue() + ">" + event.getKeyValue().getValue();
      events.add(event.getEventType() + " " + change);
    }
  }

  /** Requires the next events, each as {@code TYPE previous>value}. */
  void expect(String... expected) throws InterruptedException {
    for (String event : expected) {
      equal(event, events.poll(Checks.TIMEOUT_S, TimeUnit.SECONDS));
    }
  }

  @Override
  public void close() {
    watcher.close();
  }
}
