package harness;

import org.apache.kafka.common.test.api.*;
import org.junit.jupiter.api.extension.*;

import java.lang.reflect.Method;
import java.util.*;
import java.util.stream.Stream;

/** The JUnit extension that selects tests and tells the harness when a test body runs. */
public final class Hooks implements InvocationInterceptor, ExecutionCondition {
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        if (context.getTestMethod().isEmpty()) return ConditionEvaluationResult.enabled("");
        Method method = context.getRequiredTestMethod();
        String name = context.getRequiredTestClass().getName() + "#" + method.getName();
        if (Main.skipped(name)) return ConditionEvaluationResult.disabled("not-applicable.txt");
        // Most tests run twice, with separate and with combined roles. Once is enough unless
        // -Dboth.modes is set.
        if (context.getDisplayName().contains("Raft-Combined")
                && !Boolean.getBoolean("both.modes")
                && !onlyCombined(context.getRequiredTestClass(), method)) {
            return ConditionEvaluationResult.disabled("duplicate");
        }
        return ConditionEvaluationResult.enabled("");
    }

    private static boolean onlyCombined(Class<?> type, Method method) {
        ClusterTestDefaults defaults = type.getAnnotation(ClusterTestDefaults.class);
        ClusterTests several = method.getAnnotation(ClusterTests.class);
        List<ClusterTest> tests =
                Stream.concat(
                                Stream.ofNullable(method.getAnnotation(ClusterTest.class)),
                                several == null ? Stream.empty() : Stream.of(several.value()))
                        .toList();
        if (tests.isEmpty()) return true; // a template decides for itself
        return tests.stream()
                .map(
                        t ->
                                t.types().length > 0
                                        ? t.types()
                                        : defaults != null ? defaults.types() : Type.values())
                .noneMatch(t -> List.of(t).contains(Type.KRAFT));
    }

    public void interceptTestMethod(
            Invocation<Void> test, ReflectiveInvocationContext<Method> m, ExtensionContext c)
            throws Throwable {
        Run run = Run.CURRENT.get();
        run.inTest = true;
        try {
            test.proceed();
        } finally {
            run.inTest = false;
        }
    }

    public void interceptTestTemplateMethod(
            Invocation<Void> test, ReflectiveInvocationContext<Method> m, ExtensionContext c)
            throws Throwable {
        interceptTestMethod(test, m, c);
    }

    public void interceptBeforeAllMethod(
            Invocation<Void> hook, ReflectiveInvocationContext<Method> m, ExtensionContext c)
            throws Throwable {
        // These two only look for leaked threads, and would find those of other test classes.
        if (m.getExecutable().getName().matches("setUpClass|tearDownClass")
                && m.getExecutable().getDeclaringClass().getName().startsWith("kafka."))
            hook.skip();
        else hook.proceed();
    }

    public void interceptAfterAllMethod(
            Invocation<Void> hook, ReflectiveInvocationContext<Method> m, ExtensionContext c)
            throws Throwable {
        interceptBeforeAllMethod(hook, m, c);
    }
}
