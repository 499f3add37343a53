package format

import (
	"fmt"
	"strings"
)

// holdsUserText reports whether users choose the text of the column with this header. A delimiter in any other
// value, such as the comma in a TRES list, is printed as Slurm prints it, unless it is "|".
func holdsUserText(header string) bool {
	switch Normal(header) {
	case "name", "jobname", "comment", "account", "qos", "qosreq", "wckey", "command", "submitline", "workdir",
		"stdin", "stdout", "stderr", "constraints", "features", "descr", "org", "admincomment", "extra", "container", "proper name":
		return true
	default:
		return false
	}
}

// escapeDelimiter writes a delimiter inside a user's text as \xNN, so that the text cannot shift the columns after it.
// Only free text has a "|", so that is escaped in every column, and no new one can be forgotten.
func escapeDelimiter(header, text, delimiter string) string {
	if delimiter == "" || !strings.ContainsAny(text, delimiter) || (delimiter != "|" && !holdsUserText(header)) {
		return text
	}
	var escaped strings.Builder
	for _, b := range []byte(delimiter) {
		fmt.Fprintf(&escaped, `\x%02x`, b)
	}
	return strings.ReplaceAll(text, delimiter, escaped.String())
}
