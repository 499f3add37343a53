package jobs

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

// maxExactInteger bounds the integers that JSON readers with floating-point numbers, such as jq, keep.
const maxExactInteger = 1 << 53

// outputsOf makes an object of words KEY=VALUE and KEY:=JSON. It tells notes of the numbers that it keeps as text.
func outputsOf(words []string, notes io.Writer) ([]byte, error) {
	object := map[string]any{}
	for _, word := range words {
		key, value, hasValue := strings.Cut(word, "=")
		key, isJSON := strings.CutSuffix(key, ":")
		number, err := strconv.ParseFloat(value, 64)
		isNumber := err == nil && json.Valid([]byte(value))
		switch {
		case !hasValue || key == "":
			return nil, cli.Usagef("%q is not of the form KEY=VALUE", word)
		case !utf8.ValidString(word):
			return nil, cli.Usagef("%q is not UTF-8, so JSON would change it; encode it, for example with base64", word)
		case isJSON && !json.Valid([]byte(value)):
			return nil, cli.Usagef("%q is not JSON; to publish it as text, write %s=VALUE", value, key)
		case isJSON, value == "true", value == "false", isNumber && readsBackAs(number, value):
			object[key] = json.RawMessage(value)
		case isNumber:
			fmt.Fprintf(notes, "muster: %s is published as text, because a number would not read back the same; for a number, write %s:=%s\n", word, key, value)
			fallthrough
		default:
			object[key] = value
		}
	}
	return json.Marshal(object)
}

// readsBackAs reports whether text is a shortest form of a number, as Python and JavaScript print them: 3, 3.0, 0.25 or 1e-05.
func readsBackAs(number float64, text string) bool {
	if strings.Contains(text, "e") {
		return text == strconv.FormatFloat(number, 'e', -1, 64)
	}
	isExact := math.Abs(number) < maxExactInteger && text != "-0"
	shortest := strconv.FormatFloat(number, 'f', -1, 64)
	return isExact && (text == shortest || text == shortest+".0")
}
