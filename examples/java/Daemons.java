import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.protobuf.Message;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ChannelCredentials;
import io.grpc.ClientInterceptors;
import io.grpc.Deadline;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.Status.Code;
import io.grpc.StatusRuntimeException;
import io.grpc.TlsChannelCredentials;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.io.IOException;
import java.net.ConnectException;
import java.net.UnknownHostException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.StringJoiner;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;

/** Calls one daemon, and moves on to the next when it fails. All times are in milliseconds. */
final class Daemons implements AutoCloseable {
  static final Metadata.Key<String> REASON = key("majorityd-reason");
  static final Deadline NEVER = Deadline.after(Long.MAX_VALUE, MILLISECONDS);
  private static final Metadata.Key<String> AUTHORIZATION = key("authorization");
  private static final Metadata.Key<String> RECOVERY = key("majorityd-recovery");
  private static final Metadata.Key<String> REPEAT = key("majorityd-repeat");
  private static final String CA = System.getenv("MAJORITYD_TLS_CA");
  private static final String TOKEN_FILE = System.getenv("MAJORITYD_TOKEN_FILE");
  private static final long PAUSE = 200;
  private static final Set<Code> MAY_PASS = Set.of(
      Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.RESOURCE_EXHAUSTED, Code.CANCELLED, Code.UNKNOWN, Code.INTERNAL);
  // These reasons hold for all tries of a call.
  private static final Set<String> DECIDED = Set.of(
      "LEASE_LOST", "PRECONDITION_FAILED", "FENCED", "NOT_AN_INTEGER", "INTEGER_OVERFLOW", "REQUEST_ID_REUSED");

  /**
   * An answer, when its request was sent, and whether an earlier try may have been applied. A Deadline is a moment on
   * the monotonic clock.
   */
  record Reply<A>(A answer, Deadline sent, boolean isRepeat) {}

  private final List<ManagedChannel> channels;
  private volatile int current;

  /** Uses TLS if MAJORITYD_TLS_CA names a file of certificates, and then the token in MAJORITYD_TOKEN_FILE. */
  Daemons(List<String> addresses) throws IOException {
    ChannelCredentials security = CA == null
        ? InsecureChannelCredentials.create() : TlsChannelCredentials.newBuilder().trustManager(new File(CA)).build();
    channels = addresses.stream().map(address -> Grpc.newChannelBuilder(address, security).build()).toList();
  }

  private static Metadata.Key<String> key(String name) {
    return Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER);
  }

  /** Reads the file for each call, so that its token can be replaced. */
  private static Channel withToken(Channel channel) {
    if (CA == null || TOKEN_FILE == null) {
      return channel;
    }
    var headers = new Metadata();
    try {
      headers.put(AUTHORIZATION, "Bearer " + Files.readString(Path.of(TOKEN_FILE)).strip());
    } catch (IOException e) {
      throw Status.UNAVAILABLE.withDescription(e.toString()).asRuntimeException();
    }
    return ClientInterceptors.intercept(channel, MetadataUtils.newAttachHeadersInterceptor(headers));
  }

  /** Repeats a request until a daemon answers or refuses it, or until the deadline. The timeout is for each try. */
  <R, A> Reply<A> call(MethodDescriptor<R, A> method, R request, long timeout, Deadline deadline)
      throws InterruptedException {
    return call(method, request, timeout, deadline, () -> false);
  }

  /** Returns null instead of beginning a try while the caller is stopping. */
  <R, A> Reply<A> call(MethodDescriptor<R, A> method, R request, long timeout, Deadline deadline,
      BooleanSupplier stopping) throws InterruptedException {
    var headers = new Metadata();
    var trailers = new AtomicReference<Metadata>();
    var capture = MetadataUtils.newCaptureMetadataInterceptor(new AtomicReference<>(), trailers);
    while (!stopping.getAsBoolean()) {
      int index = current;
      var sent = Deadline.after(0, MILLISECONDS);
      var options = CallOptions.DEFAULT.withDeadline(sent.offset(timeout, MILLISECONDS).minimum(deadline));
      try {
        var channel = ClientInterceptors.intercept(
            withToken(channels.get(index)), capture, MetadataUtils.newAttachHeadersInterceptor(headers));
        A answer = ClientCalls.blockingUnaryCall(channel, method, options, request);
        return new Reply<>(checkBatch(answer), sent, headers.containsKey(REPEAT));
      } catch (StatusRuntimeException e) {
        var details = e.getTrailers() == null ? new Metadata() : e.getTrailers();
        boolean isUnsent = e.getCause() instanceof ConnectException || e.getCause() instanceof UnknownHostException;
        // After a try that may have been applied, all others must say that they are repeats.
        if (!isUnsent && !"not-applied".equals(details.get(key("majorityd-outcome"))) && !headers.containsKey(REPEAT)) {
          headers.put(REPEAT, "true");
        }
        boolean mayPass = MAY_PASS.contains(e.getStatus().getCode()) && !details.containsKey(key("majorityd-final"));
        mayPass &= !(headers.containsKey(REPEAT) && lacksId(method.getBareMethodName(), request));
        if (!mayPass || deadline.timeRemaining(MILLISECONDS) <= PAUSE) {
          var last = e.getStatus().augmentDescription(details.get(REASON)).asRuntimeException(details);
          var unknown = Status.UNKNOWN.withDescription("the call may have been applied: " + last.getMessage());
          boolean isDecided = DECIDED.contains(String.valueOf(details.get(REASON)));
          throw headers.containsKey(REPEAT) && !isDecided ? unknown.asRuntimeException() : last;
        }
        // After a restart of all servers, this reclaims a lease. It is valid, as the deadline has not passed.
        if (deadline != NEVER && trailers.get() != null && trailers.get().containsKey(RECOVERY)) {
          headers.discardAll(RECOVERY);
          headers.put(RECOVERY, trailers.get().get(RECOVERY));
        }
        System.err.println(method.getFullMethodName() + ": " + e.getMessage() + "; trying again");
      }
      current = (index + 1) % channels.size();
      Thread.sleep(PAUSE);
    }
    return null;
  }

  /** A batch has its errors inside the answer. One with several entries is not repeated: some may have succeeded. */
  private static <A> A checkBatch(A answer) {
    List<?> entries = field(answer, "results|entries") instanceof List<?> list ? list : List.of();
    var errors = new StringJoiner("; ");
    var status = Status.OK;
    for (int at = 0; at < entries.size(); at++) {
      if (field(entries.get(at), "error") instanceof com.google.rpc.Status error) {
        errors.add("entry " + at + ": " + error.getMessage());
        status = entries.size() > 1 ? Status.ABORTED : Status.fromCodeValue(error.getCode());
      }
    }
    if (!status.isOk()) throw status.withDescription(errors.toString()).asRuntimeException();
    return answer;
  }

  /** Whether a repeat could put an item twice, or write a key twice. */
  private static boolean lacksId(String method, Object request) {
    List<?> parts = field(request, "items") instanceof List<?> items ? items : List.of(request);
    return method.matches("Put|Set|BatchSet|Delete|Increment|Touch")
        && parts.stream().anyMatch(part -> field(part, "id|request_id") == null);
  }

  /** The value of a field with one of these names, or null. */
  private static Object field(Object message, String names) {
    return ((Message) message).getAllFields().entrySet().stream()
        .filter(field -> field.getKey().getName().matches(names)).map(field -> field.getValue()).findAny().orElse(null);
  }

  @Override
  public void close() {
    channels.forEach(ManagedChannel::shutdownNow);
  }
}
