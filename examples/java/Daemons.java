import static java.util.concurrent.TimeUnit.MILLISECONDS;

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
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import majorityd.v1.AckResponse;
import majorityd.v1.NackResponse;
import majorityd.v1.PutResponse;
import majorityd.v1.QueueServiceExtendResponse;

/** Calls one daemon, and moves on to the next when it fails. All times are in milliseconds. */
final class Daemons implements AutoCloseable {
  static final Metadata.Key<String> REASON = Metadata.Key.of("majorityd-reason", Metadata.ASCII_STRING_MARSHALLER);
  static final Deadline NEVER = Deadline.after(Long.MAX_VALUE, MILLISECONDS);
  private static final Metadata.Key<String> AUTHORIZATION =
      Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
  private static final Metadata.Key<String> RECOVERY =
      Metadata.Key.of("majorityd-recovery", Metadata.ASCII_STRING_MARSHALLER);
  private static final String CA = System.getenv("MAJORITYD_TLS_CA");
  private static final String TOKEN_FILE = System.getenv("MAJORITYD_TOKEN_FILE");
  private static final long PAUSE = 200;
  private static final Set<Code> MAY_PASS = Set.of(
      Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.RESOURCE_EXHAUSTED, Code.CANCELLED, Code.UNKNOWN, Code.INTERNAL);

  /** An answer, and when its request was sent. A Deadline is a moment on the monotonic clock. */
  record Reply<A>(A answer, Deadline sent) {}

  private final List<ManagedChannel> channels;
  private volatile int current;

  /** Uses TLS if MAJORITYD_TLS_CA names a file of certificates, and then the token in MAJORITYD_TOKEN_FILE. */
  Daemons(List<String> addresses) throws IOException {
    ChannelCredentials security = CA == null
        ? InsecureChannelCredentials.create() : TlsChannelCredentials.newBuilder().trustManager(new File(CA)).build();
    channels = addresses.stream().map(address -> Grpc.newChannelBuilder(address, security).build()).toList();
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
    var headers = new Metadata();
    var trailers = new AtomicReference<Metadata>();
    var capture = MetadataUtils.newCaptureMetadataInterceptor(new AtomicReference<>(), trailers);
    while (true) {
      int index = current;
      var sent = Deadline.after(0, MILLISECONDS);
      var options = CallOptions.DEFAULT.withDeadline(sent.offset(timeout, MILLISECONDS).minimum(deadline));
      try {
        var channel = ClientInterceptors.intercept(
            withToken(channels.get(index)), capture, MetadataUtils.newAttachHeadersInterceptor(headers));
        A answer = ClientCalls.blockingUnaryCall(channel, method, options, request);
        return new Reply<>(checkItem(answer), sent);
      } catch (StatusRuntimeException e) {
        if (!MAY_PASS.contains(e.getStatus().getCode()) || deadline.timeRemaining(MILLISECONDS) <= PAUSE) {
          String reason = e.getTrailers() == null ? null : e.getTrailers().get(REASON);
          throw e.getStatus().augmentDescription(reason).asRuntimeException(e.getTrailers());
        }
        // After a restart of all servers, this reclaims a lease. It is valid, as the deadline has not passed.
        if (trailers.get() != null && trailers.get().containsKey(RECOVERY)) {
          headers.discardAll(RECOVERY);
          headers.put(RECOVERY, trailers.get().get(RECOVERY));
        }
        System.err.println(method.getFullMethodName() + ": " + e.getMessage() + "; trying again");
      }
      current = (index + 1) % channels.size();
      Thread.sleep(PAUSE);
    }
  }

  /** A call for one item can have its error inside the answer. */
  private static <A> A checkItem(A answer) {
    if (answer instanceof QueueServiceExtendResponse extend && extend.getResults(0).hasError()) {
      throw StatusProto.toStatusRuntimeException(extend.getResults(0).getError());
    } else if (answer instanceof PutResponse put && put.getResults(0).hasError()) {
      throw StatusProto.toStatusRuntimeException(put.getResults(0).getError());
    } else if (answer instanceof AckResponse ack && ack.getResults(0).hasError()) {
      throw StatusProto.toStatusRuntimeException(ack.getResults(0).getError());
    } else if (answer instanceof NackResponse nack && nack.getResults(0).hasError()) {
      throw StatusProto.toStatusRuntimeException(nack.getResults(0).getError());
    }
    return answer;
  }

  @Override
  public void close() {
    channels.forEach(ManagedChannel::shutdownNow);
  }
}
