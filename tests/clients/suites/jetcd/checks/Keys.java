package checks;

import static checks.Checks.await;
import static checks.Checks.bytes;
import static checks.Checks.check;
import static checks.Checks.equal;
import static checks.Checks.failure;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.DeleteOption;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import io.grpc.Status;
import java.util.List;

/** Reads, writes and transactions. */
final class Keys {
  private Keys() {}

  static void run(Store store) {
    KV kv = store.kv();
    check("keys: a binary key has a value of 1 MiB", () -> {
      var key = ByteSequence.from(new byte[] {-1, 0, '/'});
      var value = key.concat(ByteSequence.from(new byte[1 << 20]));
      await(kv.put(key, value));
      equal(true, value.equals(await(kv.get(key)).getKvs().get(0).getValue()));
    });
    check("keys: an old revision is readable until it is compacted", () -> {
      long first = store.put("old", "1");
      long second = store.put("old", "2");
      KeyValue now = await(kv.get(bytes("old"))).getKvs().get(0);
      equal(
          List.of(first, second, 2L),
          List.of(now.getCreateRevision(), now.getModRevision(), now.getVersion()));
      var then = GetOption.builder().withRevision(first).build();
      equal(List.of("1"), values(await(kv.get(bytes("old"), then)).getKvs()));
      await(kv.compact(second));
      equal(Status.Code.OUT_OF_RANGE, failure(kv.get(bytes("old"), then)).getCode());
    });
    check("keys: a prefix is sorted, limited and deleted", () -> {
      for (String name : List.of("b", "c", "a")) {
        store.put("range/" + name, name);
      }
      var last = GetOption.builder().isPrefix(true).withSortOrder(GetOption.SortOrder.DESCEND);
      var page = await(kv.get(bytes("range/"), last.withLimit(2).build()));
      equal(List.of("c", "b"), values(page.getKvs()));
      equal(true, page.isMore());
      var all = DeleteOption.builder().isPrefix(true).withPrevKV(true).build();
      equal(List.of("a", "b", "c"), values(await(kv.delete(bytes("range/"), all)).getPrevKvs()));
      equal(0L, store.count("range/"));
    });
    check("keys: a transaction creates a key only once", () -> {
      var key = bytes("once");
      var absent = new Cmp(key, Cmp.Op.EQUAL, CmpTarget.version(0));
      var get = Op.get(key, GetOption.DEFAULT);
      for (String value : List.of("first", "second")) {
        var put = Op.put(key, bytes(value), PutOption.DEFAULT);
        var response = await(kv.txn().If(absent).Then(put, get).Else(get).commit());
        equal(value.equals("first"), response.isSucceeded());
        equal(List.of("first"), values(response.getGetResponses().get(0).getKvs()));
      }
    });
  }

  private static List<String> values(List<KeyValue> keys) {
    return keys.stream().map(key -> key.getValue().toString()).toList();
  }
}
