import java.util.concurrent.CompletableFuture;

/** Turns SIGTERM and Ctrl-C into a request to stop. The JVM then ends only after {@code close}. */
final class Stop implements AutoCloseable {
  private final CompletableFuture<Void> closed = new CompletableFuture<>();
  private volatile boolean isRequested;

  /** Before this call, the signals end the JVM at once. */
  void catchSignals() {
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      isRequested = true;
      closed.join();
    }));
  }

  boolean isRequested() {
    return isRequested;
  }

  @Override
  public void close() {
    closed.complete(null);
  }
}
