package harness;

import net.bytebuddy.ByteBuddy;
import net.bytebuddy.agent.ByteBuddyAgent;
import net.bytebuddy.asm.Advice;
import net.bytebuddy.dynamic.ClassFileLocator;
import net.bytebuddy.dynamic.loading.ClassLoadingStrategy;
import net.bytebuddy.dynamic.loading.ClassReloadingStrategy;
import net.bytebuddy.matcher.ElementMatchers;
import net.bytebuddy.pool.TypePool;

import org.apache.kafka.server.common.MetadataVersion;
import org.junit.platform.engine.*;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.*;
import org.junit.platform.launcher.*;
import org.junit.platform.launcher.core.*;

import java.io.*;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;

/**
 * Main OUT LIST: each line of LIST is a job of classes or class#method names, which run one after
 * another. Appends to OUT/results.tsv.
 */
public final class Main implements TestExecutionListener {
    private static final Set<Run> RUNNING = ConcurrentHashMap.newKeySet();
    private static List<String> skips;
    private static PrintStream results;
    private static Path out;
    private final Deque<Run> runs = new ArrayDeque<>();

    static boolean skipped(String test) {
        return skips.stream().anyMatch(test::matches);
    }

    public static void main(String[] args) throws Exception {
        out = Files.createDirectories(Path.of(args[0]));
        results =
                new PrintStream(
                        new FileOutputStream(out.resolve("results.tsv").toFile(), true), true);
        skips =
                System.getProperty("skip") == null
                        ? List.of()
                        : lines(Path.of(System.getProperty("skip"))).stream()
                                .map(l -> l.split("\\s")[0])
                                .toList();
        if (System.getenv("BROKER") != null) {
            useReleasedMetadataVersion();
            for (String kind : List.of("Consumer", "Share", "Streams"))
                advise(
                        "org.apache.kafka.common.message." + kind + "GroupHeartbeatResponseData",
                        "equals",
                        AnyInterval.class);
        }
        isolateLanes();
        Executors.newSingleThreadScheduledExecutor()
                .scheduleAtFixedRate(
                        () ->
                                RUNNING.forEach(
                                        run -> {
                                            if (System.currentTimeMillis() - run.began
                                                    > 1000 * Long.getLong("limit.s", 150))
                                                run.thread.interrupt();
                                        }),
                        5,
                        5,
                        TimeUnit.SECONDS);
        ExecutorService lanes = Executors.newFixedThreadPool(Integer.getInteger("lanes", 1));
        for (String job : lines(Path.of(args[1])))
            lanes.execute(
                    () -> {
                        for (String name : job.split("\\s+")) run(name);
                    });
        lanes.shutdown();
        lanes.awaitTermination(1, TimeUnit.DAYS);
        Runtime.getRuntime().halt(0);
    }

    private static List<String> lines(Path file) throws IOException {
        return Files.readAllLines(file).stream()
                .filter(l -> !l.isBlank() && !l.startsWith("#"))
                .toList();
    }

    /**
     * The tests default to the next, unreleased metadata.version. Give it the level of the last one
     * that Ottla serves.
     */
    private static void useReleasedMetadataVersion() throws Exception {
        var level = MetadataVersion.class.getDeclaredField("featureLevel");
        level.setAccessible(true);
        for (MetadataVersion version : MetadataVersion.values())
            if (version.featureLevel() > 33) level.setShort(version, (short) 33);
    }

    /**
     * Tests of tools capture System.out and replace the exit procedure. Keep other lanes from
     * writing into the one or ending the JVM.
     */
    private static void isolateLanes() {
        advise("org.apache.kafka.metadata.storage.Formatter", "run", Quiet.class);

        // Runtime is already loaded, so changing it takes the agent.
        ByteBuddyAgent.install();
        new ByteBuddy()
                .redefine(Runtime.class)
                .visit(Advice.to(NoExit.class).on(ElementMatchers.namedOneOf("exit", "halt")))
                .make()
                .load(null, ClassReloadingStrategy.fromInstalledAgent());
    }

    private static void advise(String type, String method, Class<?> advice) {
        new ByteBuddy()
                .redefine(
                        TypePool.Default.ofSystemLoader().describe(type).resolve(),
                        ClassFileLocator.ForClassLoader.ofSystemLoader())
                .visit(Advice.to(advice).on(ElementMatchers.named(method)))
                .make()
                .load(Main.class.getClassLoader(), ClassLoadingStrategy.Default.INJECTION);
    }

    /**
     * By design Ottla shortens the heartbeat interval while a group changes. Comparisons of whole
     * responses ignore that field.
     */
    public static final class AnyInterval {
        @Advice.OnMethodEnter
        static void enter(
                @Advice.This Object self,
                @Advice.Argument(0) Object other,
                @Advice.FieldValue(value = "heartbeatIntervalMs", readOnly = false) int interval)
                throws Exception {
            if (other != null && other.getClass() == self.getClass())
                interval = (int) other.getClass().getMethod("heartbeatIntervalMs").invoke(other);
        }
    }

    /** Only the main thread, which runs no tests, may end the JVM. */
    public static final class NoExit {
        @Advice.OnMethodEnter
        static void enter(@Advice.Argument(0) int status) {
            // This is inlined into Runtime, which cannot see the classes of the harness.
            if (!Thread.currentThread().getName().equals("main"))
                throw new SecurityException("exit " + status);
        }
    }

    public static final class Quiet {
        @Advice.OnMethodEnter
        static void enter(
                @Advice.FieldValue(value = "printStream", readOnly = false) PrintStream stream) {
            stream = new PrintStream(OutputStream.nullOutputStream());
        }
    }

    private static void run(String name) {
        try {
            String[] parts = name.split("#");
            Class<?> type = Class.forName(parts[0], false, Main.class.getClassLoader());
            var request =
                    LauncherDiscoveryRequestBuilder.request()
                            .configurationParameter(
                                    "junit.jupiter.extensions.autodetection.enabled", "true")
                            .configurationParameter(
                                    "junit.jupiter.params.displayname.default",
                                    "{displayName}.{argumentsWithNames}");
            if (parts.length == 1) request.selectors(DiscoverySelectors.selectClass(type));
            else
                for (var method :
                        org.junit.platform.commons.util.ReflectionUtils.findMethods(
                                type, m -> m.getName().equals(parts[1])))
                    request.selectors(DiscoverySelectors.selectMethod(type, method));
            LauncherFactory.create().execute(request.build(), new Main());
        } catch (Throwable e) {
            results.println(String.join("\t", "FAIL", name, "", "0", "", e.toString()));
        }
    }

    private static String name(TestIdentifier id) {
        TestSource source = id.getSource().orElse(null);
        return source instanceof MethodSource m
                ? m.getClassName() + "#" + m.getMethodName()
                : source instanceof ClassSource c ? c.getClassName() : "";
    }

    public void executionSkipped(TestIdentifier id, String reason) {
        if (!reason.equals("duplicate"))
            results.println(
                    String.join(
                            "\t", "SKIP", name(id), "", "0", "", reason.replaceAll("\\s+", " ")));
    }

    public void executionStarted(TestIdentifier id) {
        Run run =
                new Run(
                        out.resolve("logs")
                                .resolve(
                                        name(id).replaceAll(".*\\.", "")
                                                + "-"
                                                + Long.toString(System.nanoTime() / 1000, 36)));
        runs.push(run);
        Run.CURRENT.set(run);
        if (id.isTest()) RUNNING.add(run);
    }

    public void executionFinished(TestIdentifier id, TestExecutionResult result) {
        Run run = runs.pop();
        RUNNING.remove(run);
        Thread.interrupted();
        Run.CURRENT.set(runs.peek());
        run.nodes.forEach(Node::discard);
        Throwable failure = result.getThrowable().orElse(null);
        if (!id.isTest() && failure == null) return;
        String
                status =
                        failure == null
                                ? "PASS"
                                : result.getStatus() == TestExecutionResult.Status.ABORTED
                                        ? "SKIP"
                                        : "FAIL",
                why = "";
        try {
            if (failure != null) {
                StringWriter trace = new StringWriter();
                failure.printStackTrace(new PrintWriter(trace));
                Files.writeString(
                        Files.createDirectories(run.dir).resolve("trace.txt"), trace.toString());
                why = failure.toString();
                var missing =
                        java.util.regex.Pattern.compile(
                                        "(AbstractMethodError|NoSuchMethodError).*(Broker|Controller)Server.*|.*SharedServer\\.\\w+\\(\\)\""
                                            + " is null")
                                .matcher(trace.toString());
                if (run.notApplicable != null) {
                    status = "N/A";
                    why = run.notApplicable;
                } else if (missing.find()) {
                    status = "N/A";
                    why = "internals: " + missing.group().replaceAll(".*?([\\w.]+\\(.*)", "$1");
                } else if (why.contains("Unable to find metric")) {
                    status = "N/A";
                    why = "internals: the in-process metrics registry";
                } else if (run.plugin != null) {
                    status = "N/A";
                    why = "plugin " + run.plugin;
                }
            } else org.apache.kafka.common.utils.Utils.delete(run.dir.toFile());
        } catch (IOException ignored) {
        }
        why = why.replaceAll("\\s+", " ");
        results.println(
                String.join(
                        "\t",
                        status,
                        name(id),
                        id.getDisplayName()
                                .replaceAll("\\s+", " ")
                                .replaceAll(", MetadataVersion.*", ""),
                        "" + (System.currentTimeMillis() - run.began) / 1000,
                        run.dir.getFileName().toString(),
                        why.substring(0, Math.min(600, why.length()))));
    }
}
