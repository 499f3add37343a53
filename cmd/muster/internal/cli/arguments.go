package cli

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hpc/muster/proto/notation"
)

// Group makes a command that only groups others. Called alone, it prints its help.
func Group(use, short, long string, commands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: use, Short: short, Long: long, Args: NoArguments}
	c.RunE = func(c *cobra.Command, _ []string) error { return c.Help() }
	c.AddCommand(commands...)
	return c
}

// NoArguments is cobra's check with an error that says what to do.
func NoArguments(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if c.HasSubCommands() {
		c.SuggestionsMinimumDistance = 2
		if near := c.SuggestionsFor(args[0]); len(near) > 0 {
			return Usagef("%q is not a command of %s: did you mean %s?", args[0], c.CommandPath(), strings.Join(near, " or "))
		}
		return Usagef("%q is not a command of %s: see `%s --help`", args[0], c.CommandPath(), c.CommandPath())
	}
	return Usagef("%s takes no arguments, but got %q", c.CommandPath(), args[0])
}

// AtLeastOne requires arguments; what names them in the error.
func AtLeastOne(what string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return Usagef("%s needs %s: %s", c.CommandPath(), what, c.UseLine())
		}
		return nil
	}
}

// ExactlyOne requires one argument; what names it in the error.
func ExactlyOne(what string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) != 1 {
			return Usagef("%s needs %s, but got %d arguments: %s", c.CommandPath(), what, len(args), c.UseLine())
		}
		return nil
	}
}

// ParseHostLists reads host lists: "n1", "n[1-4]".
func ParseHostLists(args []string) ([]string, error) {
	var names []string
	for _, arg := range args {
		more, err := notation.Expand(arg)
		if err != nil {
			return nil, Usagef("%v", err)
		}
		names = append(names, more...)
	}
	return names, nil
}

// OnHosts makes the RunE of a command whose arguments are host lists.
func OnHosts(run func(ctx context.Context, names []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		names, err := ParseHostLists(args)
		if err != nil {
			return err
		}
		return run(c.Context(), names)
	}
}

// ParseDurationOrDays is time.ParseDuration, and also reads whole days, such as 90d.
func ParseDurationOrDays(text string) (time.Duration, error) {
	count, inDays := strings.CutSuffix(text, "d")
	if !inDays {
		return time.ParseDuration(text)
	}
	days, err := strconv.ParseUint(count, 10, 16)
	return time.Duration(days) * 24 * time.Hour, err
}

// numberRanges says what a flag of each type can hold.
var numberRanges = map[string]string{
	"uint32": fmt.Sprintf("a whole number from 0 to %d", uint32(math.MaxUint32)),
	"uint64": fmt.Sprintf("a whole number from 0 to %d", uint64(math.MaxUint64)),
	"int32":  fmt.Sprintf("a whole number from %d to %d", math.MinInt32, math.MaxInt32),
	"int":    "a whole number of at most 18 digits",
	"int64":  "a whole number of at most 18 digits",
}

// explainNumberError replaces strconv's complaint about a flag by what the flag takes. Other errors are returned unchanged.
func explainNumberError(err error) error {
	invalid, isInvalid := errors.AsType[*pflag.InvalidValueError](err)
	_, isNumber := errors.AsType[*strconv.NumError](err)
	if !isInvalid || !isNumber {
		return err
	}
	accepted, known := numberRanges[invalid.GetFlag().Value.Type()]
	if !known {
		return err
	}
	return fmt.Errorf("--%s takes %s, not %q", invalid.GetFlag().Name, accepted, invalid.GetValue())
}
