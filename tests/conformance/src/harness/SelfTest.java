package harness;

import static org.junit.jupiter.api.Assertions.assertThrows;

import org.junit.jupiter.api.Test;

/** Run by `run.sh --check`, to show that the harness works on this JDK. */
final class SelfTest {
    @Test
    void aTestCannotEndTheJvm() {
        assertThrows(SecurityException.class, () -> System.exit(1));
        assertThrows(SecurityException.class, () -> Runtime.getRuntime().halt(1));
    }
}
