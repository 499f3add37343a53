package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/tools/vocabulary"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

func TestEveryCommandHasHelpInStandardTerms(t *testing.T) {
	var check func(c *cobra.Command)
	check = func(c *cobra.Command) {
		args := append(strings.Fields(c.CommandPath())[1:], "--help")
		code, page, stderr := call(t, args...)
		if code != 0 || c.Short == "" || !strings.Contains(page, "Usage:") {
			t.Errorf("%s: exit %d, summary %q, help %q, stderr %q", c.CommandPath(), code, c.Short, page, stderr)
		}
		if err := vocabulary.Check(page); err != nil {
			t.Errorf("help of %s: %v", c.CommandPath(), err)
		}
		for _, sub := range c.Commands() {
			check(sub)
		}
	}
	check(newRoot(&cli.App{}))
}
