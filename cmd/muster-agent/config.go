package main

import (
	"fmt"
	"io"
	"slices"
)

// configVerb is the first argument of the command that prints a configuration file.
const configVerb = "config"

const configUsage = `Usage: muster-agent config [--config FILE] [options]

Check the options and print them as a configuration file for --config, with every other option as a comment.
`

const configHeader = `Options of muster-agent. The keys are the names of its flags, and a flag overrides this file.
After a change, run "muster host restart agent"; running jobs continue.`

// runConfig is the whole process; it returns the exit code.
func runConfig(args []string, stdout, stderr io.Writer) int {
	if slices.ContainsFunc(args, func(arg string) bool { return asksForHelp([]string{arg}) }) {
		fmt.Fprint(stdout, configUsage)
		return 0
	}
	opts, err := parse(args, io.Discard)
	if err == nil {
		err = opts.file.Print(stdout, configHeader)
	}
	if err != nil {
		fmt.Fprintf(stderr, "muster-agent: %v\n", err)
		return 2
	}
	return 0
}
