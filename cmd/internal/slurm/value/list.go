package value

import "strings"

// Items splits a list at its commas, and drops empty items.
func Items(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// Names splits a list of accounts, QOS or keywords, which Slurm keeps in lower case.
func Names(list string) []string {
	return strings.FieldsFunc(strings.ToLower(list), func(r rune) bool { return r == ',' || r == ' ' })
}
