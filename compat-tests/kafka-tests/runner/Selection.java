package milena;

import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.platform.engine.UniqueId;

/** Leaves out the cases that the property `skipped` names, and the repetitions of a case on other cluster layouts. */
public final class Selection implements ExecutionCondition {
    /** Combined nodes or a separate controller, in the display name of a case. */
    private static final Pattern LAYOUT = Pattern.compile("Type=Raft-(\\w+)");
    private static final Map<Method, String> FIRST_LAYOUTS = new HashMap<>();

    /** Whether a name matches a pattern in which `*` stands for any text. */
    static boolean matches(String pattern, String name) {
        return name.matches(Pattern.quote(pattern).replace("*", "\\E.*\\Q"));
    }

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        Method method = context.getTestMethod().orElse(null);
        if (method == null) {
            return ConditionEvaluationResult.enabled("a class");
        }

        UniqueId id = UniqueId.parse(context.getUniqueId());
        String name = Runner.nameOf(context.getRequiredTestClass().getName(), method.getName(), id);
        if (Arrays.stream(System.getProperty("skipped").split(",")).anyMatch(pattern -> matches(pattern, name))) {
            Runner.report("SKIPPED", name, "");
            return ConditionEvaluationResult.disabled("skipped");
        }

        Matcher layout = LAYOUT.matcher(context.getDisplayName());
        if (layout.find() && !FIRST_LAYOUTS.computeIfAbsent(method, key -> layout.group(1)).equals(layout.group(1))) {
            return ConditionEvaluationResult.disabled("another layout");
        }
        return ConditionEvaluationResult.enabled("selected");
    }
}
