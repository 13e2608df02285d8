package checks;

import static checks.Checks.await;
import static checks.Checks.bytes;
import static checks.Checks.check;
import static checks.Checks.equal;

import io.etcd.jetcd.common.exception.CompactedException;

/** Watches from the past, progress and compaction. */
final class Watches {
  private Watches() {}

  static void run(Store store) {
    check("watches: past and new events arrive in order, with previous values", () -> {
      long first = store.put("watched", "1");
      store.put("watched", "2");
      try (var watch = new Recorder(store, "watched", first)) {
        watch.expect("PUT >1", "PUT 1>2");
        await(store.kv().delete(bytes("watched")));
        watch.expect("DELETE 2>");
      }
    });
    check("watches: progress has the revision of an unrelated write", () -> {
      try (var watch = new Recorder(store, "quiet", store.put("quiet", "1"))) {
        watch.expect("PUT >1");
        long revision = store.put("unrelated", "");
        watch.watcher.requestProgress();
        equal(revision, await(watch.firstProgress));
      }
    });
    check("watches: a compacted revision is an error", () -> {
      long first = store.put("compacted", "1");
      long second = store.put("compacted", "2");
      await(store.kv().compact(second));
      try (var watch = new Recorder(store, "compacted", first)) {
        equal(second, ((CompactedException) await(watch.firstError)).getCompactedRevision());
      }
    });
  }
}
