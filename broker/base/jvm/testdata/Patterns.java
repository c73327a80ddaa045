import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.regex.Pattern;
import java.util.regex.PatternSyntaxException;

/**
 * Prints generated patterns with Java's verdicts. With Java 19 or later: {@code java Patterns.java 1500 > patterns.txt}.
 *
 * <p>A line has the pattern, and then "invalid" or pairs of a text and its verdict, all separated by tabs. A verdict has three parts:
 * whether the whole text matches, the text with all matches marked, and its pieces between the matches.
 */
public class Patterns {
    private static final Random RANDOM = new Random(1);

    private static final String[] CHARACTERS = "a|a|a|b|b|A|B|k|K|\u212a|i|\u0131|\u00fc|\u00dc|1|\u0663|_|-|.|:|]| |\u00a0|\n|\r|\r\n|\u0085".split("\\|");
    private static final String[] LITERALS = "a a a b b A k K i \u00fc \u212a 1 _ - : \\. \\- \\] \\< \\n \\r \\x41 \\x{fc} \\u0062 \\0141 \\cJ \\Qa.\\E".split(" ");
    private static final String[] SETS = ("\\w \\W \\d \\D \\s \\S \\h \\H \\V \\p{Alnum} \\p{Alpha} \\P{Alpha} \\p{Lower} \\p{Upper} \\p{Punct} "
        + "\\p{Space} \\p{Graph} \\p{Print} \\p{Blank} \\p{ASCII} \\pL \\p{Lu} \\p{Nd} \\p{IsLatin} \\p{IsAlphabetic} \\p{IsAlnum}").split(" ");
    private static final String[] ANCHORS = "^ $ ^ $ \\A \\z \\Z \\b \\B (?=a) (?!a|b) (?<=a) (?<!\\w)".split(" ");
    private static final String[] FLAGS = "i i iu U s m m md d x -i".split(" ");
    private static final String[] QUANTIFIERS = "* + ? * + *? +? ?? *+ ++ {2} {1,} {0,2} {1,2}?".split(" ");
    private static final String[] RANGES = "a-c A-Z 0-9 --: \u00e0-\u00ff [:alpha:] \\w-. .- ]".split(" ");
    private static final String[] MISTAKES = "( ) [ [b-a] [a-\\w] a{2,1} a{,2} a{ a** (?P<x>a) (?#a) (?<1>a) \\y \\E \\xg \\p{Nothing} \\k<none> \\".split(" ");
    private static final String[] WRITTEN = {
        "^CN=([\\w.-]+),.*$", ".*@\\QSHOP.TEST\\E$", "[\\w-.]+", "([[:alnum:]]+)", ".*", "", "a|", "(?<first>a|b)\\k<first>", "(.)\\1", "(a)\\11",
        "a{1}{2}", "^*a", "\\R", "\\v", "[^]a]", "(?x) a b # c", "(a(?i)b)b|b", "(?i)(a|b)|k", "[a-z&&[^b]&&[^k]]+", "[^a[b]]", "a}"
    };

    /** Takes the number of patterns. */
    public static void main(String[] arguments) {
        PrintStream out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        for (int index = 0; index < Integer.parseInt(arguments[0]); index++) {
            String source = index < WRITTEN.length ? WRITTEN[index] : sequence(0) + (isOneIn(20) ? pick(MISTAKES) : "");
            out.println(String.join("\t", verdicts(source).stream().map(Patterns::encoded).toList()));
        }
    }

    private static List<String> verdicts(String source) {
        Pattern pattern;
        try {
            pattern = Pattern.compile(source);
        } catch (PatternSyntaxException invalid) {
            return List.of(source, "invalid");
        }
        // Most random texts do not match, so two of the four are searched for.
        List<String> fields = new ArrayList<>(List.of(source));
        for (int attempts : new int[] {1, 1, 300, 300}) {
            String text = text();
            for (int attempt = 1; attempt < attempts && !pattern.matcher(text).matches(); attempt++) {
                text = text();
            }
            String marked = pattern.matcher(text).replaceAll(pattern.matcher("").groupCount() == 0 ? "<$0>" : "<$0:$1>");
            fields.add(text);
            fields.add((pattern.matcher(text).matches() ? "1 " : "0 ") + marked + " " + String.join("/", pattern.split(text)));
        }
        return fields;
    }

    private static String sequence(int depth) {
        StringBuilder pattern = new StringBuilder(isOneIn(4) ? "(?" + pick(FLAGS) + ")" : "");
        for (int count = 1 + RANDOM.nextInt(3); count > 0; count--) {
            pattern.append(isOneIn(6) ? pick(ANCHORS) : depth < 2 && isOneIn(5) ? group(depth + 1) : repeated(single()));
        }
        return pattern + (isOneIn(6) ? "|" + sequence(depth) : "");
    }

    /** A repeated group never matches an empty text: after an empty round, the engines differ in what it has captured. */
    private static String group(int depth) {
        String start = pick(new String[] {"(", "(", "(?:", "(?>", "(?" + pick(FLAGS) + ":"});
        return isOneIn(2) ? start + sequence(depth) + ")" : repeated(start + single() + repeated(single()) + ")");
    }

    private static String repeated(String atom) {
        return isOneIn(2) ? atom + pick(QUANTIFIERS) : atom;
    }

    private static String single() {
        return isOneIn(4) ? characterClass(0) : isOneIn(6) ? "." : pick(isOneIn(3) ? SETS : LITERALS);
    }

    private static String characterClass(int depth) {
        StringBuilder members = new StringBuilder(isOneIn(3) ? "[^" : "[");
        members.append(pick(isOneIn(2) ? RANGES : isOneIn(2) ? SETS : LITERALS));
        for (int count = RANDOM.nextInt(3); count > 0; count--) {
            members.append(depth == 0 && isOneIn(5) ? characterClass(1) : pick(isOneIn(3) ? SETS : LITERALS));
        }
        return members + (depth == 0 && isOneIn(6) ? "&&" + characterClass(1) : "") + "]";
    }

    private static String text() {
        StringBuilder text = new StringBuilder();
        for (int count = RANDOM.nextInt(5); count > 0; count--) {
            text.append(pick(CHARACTERS));
        }
        return text.toString();
    }

    private static String encoded(String field) {
        StringBuilder encoded = new StringBuilder();
        field.chars().forEach(it -> encoded.append(it == '%' || Character.isISOControl(it) ? "%%%04x".formatted(it) : Character.toString(it)));
        return encoded.toString();
    }

    private static boolean isOneIn(int count) {
        return RANDOM.nextInt(count) == 0;
    }

    private static String pick(String[] choices) {
        return choices[RANDOM.nextInt(choices.length)];
    }
}
