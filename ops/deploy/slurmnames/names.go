package slurmnames

import (
	_ "embed" // for names.txt
	"strings"
)

//go:embed names.txt
var names string

// List returns the names of the commands, sorted.
func List() []string { return strings.Fields(names) }
