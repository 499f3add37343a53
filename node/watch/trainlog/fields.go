package trainlog

import (
	"math"
	"strconv"
	"strings"
)

// field is a number in a line, with the words before it. In "lm loss: 2.5" the key is "loss" and the qualifier "lm".
type field struct {
	qualifier, key string
	value          float64
	// total is T in "N/T"; 0 if there is none.
	total     uint64
	isInteger bool
	hasUnit   bool
	// isEvaluation is set if an earlier word of the line has announced an evaluation.
	isEvaluation bool
}

// fillers stand between a key and its value.
var fillers = setOf("is tensor tf.tensor array np.float32 np.float64")

// splitFields appends the fields of a line in lower case. It also reports whether the line mentions an evaluation.
func splitFields(fields []field, line string) (_ []field, isEvaluation bool) {
	var qualifier, key string
	wordEnd := 0
	isKeyValueRow := strings.HasPrefix(line, "|") && strings.Count(line, "|") == 3
	for i := 0; i < len(line); {
		if line[i] == ' ' {
			i++
			continue
		}
		if f, length := readNumber(line[i:]); length > 0 {
			f.qualifier, f.key, f.isEvaluation = qualifier, key, isEvaluation
			fields = append(fields, f)
			qualifier, key = "", ""
			i += length
			continue
		}
		if !isLetter(line[i]) {
			joinsKeyAndValue := strings.IndexByte("\t:='\"[(#", line[i]) >= 0 || line[i] == '|' && isKeyValueRow
			if !joinsKeyAndValue {
				qualifier, key = "", ""
			}
			i++
			continue
		}
		word := line[i : i+measureWord(line[i:])]
		if evaluationWords[word[strings.LastIndexByte(word, '.')+1:]] {
			isEvaluation = true
			if phaseWords[key] { // As in "split=val", which speaks for the whole line.
				for j := range fields {
					fields[j].isEvaluation = true
				}
			}
		}
		isRemark := at(line, i-1) == '(' && at(line, i+len(word)) == ')' // As in "epoch(train) 3".
		switch {
		case isRemark:
			i++
		case fillers[word]:
		case line[wordEnd:i] == " ":
			qualifier, key = key, word
		default:
			qualifier, key = "", word
		}
		i += len(word)
		wordEnd = i
	}
	return fields, isEvaluation
}

// readNumber reads the number at the start of a text, with its total or unit. The length is 0 if there is none.
func readNumber(text string) (f field, length int) {
	start := 0
	if at(text, 0) == '-' || at(text, 0) == '+' {
		start = 1
	}
	if first := at(text, start); first == 'n' || first == 'i' {
		switch word := text[start : start+measureWord(text[start:])]; word {
		case "nan", "inf", "infinity":
			return field{value: math.NaN()}, start + len(word)
		}
	}
	integerEnd := skipInteger(text, start)
	if integerEnd == start {
		return field{}, 0
	}
	end := skipFraction(text, integerEnd)
	f.value, _ = strconv.ParseFloat(strings.ReplaceAll(text[:end], ",", ""), 64) // Too large a number is infinite.
	const maxExact = 1 << 53
	f.isInteger = end == integerEnd && start == 0 && f.value < maxExact
	if f.isInteger {
		f.total, end = readTotal(text, end)
	}
	if at(text, end) == '%' || isLetter(at(text, end)) {
		f.hasUnit = true
		end += max(1, measureWord(text[end:]))
	}
	return f, end
}

// readTotal reads "/T" or " of T" at an index, and returns the index after it.
func readTotal(text string, i int) (total uint64, end int) {
	rest, hasTotal := strings.CutPrefix(strings.TrimLeft(text[i:], " "), "/")
	if !hasTotal {
		rest, hasTotal = strings.CutPrefix(rest, "of ")
	}
	rest = strings.TrimLeft(rest, " ")
	length := skipInteger(rest, 0)
	if !hasTotal || length == 0 {
		return 0, i
	}
	end = len(text) - len(rest) + length
	if isDate := at(text, end) == '/'; isDate {
		return 0, end
	}
	total, _ = strconv.ParseUint(strings.ReplaceAll(rest[:length], ",", ""), 10, 64)
	return total, end
}

// skipInteger skips digits, and commas between their thousands.
func skipInteger(text string, start int) int {
	i := skipDigits(text, start)
	for i > start && at(text, i) == ',' && skipDigits(text, i+1) == i+4 {
		i += 4
	}
	return i
}

// skipFraction skips decimals and an exponent.
func skipFraction(text string, i int) int {
	if at(text, i) == '.' && isDigit(at(text, i+1)) {
		i = skipDigits(text, i+1)
	}
	exponent := i + 1
	if at(text, exponent) == '-' || at(text, exponent) == '+' {
		exponent++
	}
	if at(text, i) == 'e' && isDigit(at(text, exponent)) {
		return skipDigits(text, exponent)
	}
	return i
}

func skipDigits(text string, i int) int {
	for isDigit(at(text, i)) {
		i++
	}
	return i
}

// measureWord returns the length of the name at the start of a text, such as "actor/pg_loss".
func measureWord(text string) int {
	for i, c := range []byte(text) {
		if isLetter(c) || isDigit(c) {
			continue
		}
		if joinsParts := (c == '/' || c == '.' || c == '-') && isLetter(at(text, i+1)); !joinsParts {
			return i
		}
	}
	return len(text)
}

// at returns 0 outside the text.
func at(text string, i int) byte {
	if i < 0 || i >= len(text) {
		return 0
	}
	return text[i]
}

func isDigit(c byte) bool  { return '0' <= c && c <= '9' }
func isLetter(c byte) bool { return 'a' <= c && c <= 'z' || c == '_' }
