package slurmtest

import (
	_ "embed"
	"slices"
	"strings"
)

// differences has one line for each Difference: "COMMANDS | OPTION | NOTE".
//
//go:embed testdata/differences.txt
var differences string

// Difference is an option that has an effect, but not quite Slurm's. The option references and the man pages print the note.
type Difference struct {
	Commands     []string
	Option, Note string
}

// ListDifferences returns the differences of all commands.
func ListDifferences() []Difference {
	var all []Difference
	for line := range strings.Lines(differences) {
		commands, rest, _ := strings.Cut(strings.TrimSpace(line), " | ")
		option, note, _ := strings.Cut(rest, " | ")
		all = append(all, Difference{Commands: strings.Fields(commands), Option: option, Note: note})
	}
	return all
}

// FindDifference returns how the command's option differs from Slurm's, or "" if it does not.
func FindDifference(command, option string) string {
	for _, d := range ListDifferences() {
		if d.Option == option && slices.Contains(d.Commands, command) {
			return d.Note
		}
	}
	return ""
}
