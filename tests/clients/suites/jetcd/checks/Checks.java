package checks;

import io.etcd.jetcd.ByteSequence;
import io.grpc.Status;
import java.nio.charset.StandardCharsets;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/** Assertions, and the result lines that suite.py reads. */
final class Checks {
  static final long TIMEOUT_S = 60;

  /** The code of a check, which fails by throwing. */
  interface Body {
    void run() throws Exception;
  }

  private Checks() {}

  static void check(String name, Body body) {
    try {
      body.run();
      System.out.println("PASS " + name);
    } catch (Exception | AssertionError error) {
      System.out.println("FAIL " + name);
      error.printStackTrace();
    }
  }

  static void equal(Object expected, Object found) {
    if (!Objects.equals(expected, found)) {
      throw new AssertionError("expected " + expected + ", found " + found);
    }
  }

  static <T> T await(Future<T> call) throws Exception {
    return call.get(TIMEOUT_S, TimeUnit.SECONDS);
  }

  /** Returns the status of a call that must fail. */
  static Status failure(Future<?> call) throws Exception {
    try {
      throw new AssertionError("expected a failure, found " + await(call));
    } catch (ExecutionException error) {
      return Status.fromThrowable(error);
    }
  }

  /** Waits for a condition. Failed calls are retried. */
  static void eventually(String what, Callable<Boolean> condition) throws Exception {
    long start = System.nanoTime();
    ExecutionException last = null;
    while (System.nanoTime() - start < TimeUnit.SECONDS.toNanos(TIMEOUT_S)) {
      try {
        if (condition.call()) {
          return;
        }
      } catch (ExecutionException error) {
        last = error;
      }
      Thread.sleep(100);
    }
    throw new AssertionError("timed out waiting for " + what, last);
  }

  static ByteSequence bytes(String text) {
    return ByteSequence.from(text, StandardCharsets.UTF_8);
  }
}
