package harness;

import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** The state of one test invocation. */
final class Run {
    static final InheritableThreadLocal<Run> CURRENT = new InheritableThreadLocal<>();
    final List<Node> nodes = new CopyOnWriteArrayList<>();
    final long began = System.currentTimeMillis();
    final Thread thread = Thread.currentThread();
    final Path dir;
    volatile boolean inTest;
    volatile String notApplicable, plugin;

    Run(Path dir) {
        this.dir = dir;
    }

    /** An Error, so that polling loops do not swallow it. */
    Error notApplicable(String why) {
        notApplicable = why;
        return new Error("not applicable: " + why);
    }
}
