import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.CompletableFuture;

import com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.kafka.common.utils.internals.Exit;

/** Runs Kafka's tools one after the other in one JVM. A line of JSON names each, and another tells how it ended. */
public class Resident {
    record Call(String main, List<String> arguments, String stdin) { }

    record Outcome(int status, String stdout, String stderr) { }

    public static void main(String[] none) throws Exception {
        var json = new ObjectMapper();
        var calls = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var outcomes = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        for (String line; (line = calls.readLine()) != null; ) {
            outcomes.println(json.writeValueAsString(run(json.readValue(line, Call.class))));
        }
        Runtime.getRuntime().halt(0);
    }

    static final List<Runnable> hooks = new java.util.concurrent.CopyOnWriteArrayList<>();

    /** A tool that exits stands still for good, so that it neither catches that nor prints more. */
    static Outcome run(Call call) throws Exception {
        var out = new ByteArrayOutputStream();
        var err = new ByteArrayOutputStream();
        System.setIn(new ByteArrayInputStream(call.stdin().getBytes(StandardCharsets.UTF_8)));
        System.setOut(new PrintStream(out, true, StandardCharsets.UTF_8));
        System.setErr(new PrintStream(err, true, StandardCharsets.UTF_8));
        var status = new CompletableFuture<Integer>();
        Exit.setExitProcedure((code, message) -> {
            status.complete(code);
            new CompletableFuture<Void>().join();
        });
        var main = Class.forName(call.main()).getMethod("main", String[].class);
        new Thread(() -> {
            try {
                main.invoke(null, (Object) call.arguments().toArray(String[]::new));
                status.complete(0);
            } catch (IllegalAccessException | InvocationTargetException thrown) {
                thrown.printStackTrace();
                status.complete(1);
            }
        }).start();
        int code = status.get();
        hooks.forEach(Runnable::run);
        hooks.clear();
        return new Outcome(code, out.toString(StandardCharsets.UTF_8), err.toString(StandardCharsets.UTF_8));
    }
}
