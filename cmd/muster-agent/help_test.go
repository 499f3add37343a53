package main

import (
	"io"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/tools/vocabulary"
)

func helpPage(t *testing.T, args ...string) string {
	t.Helper()
	var stdout strings.Builder
	if code := runAgents(t.Context(), args, &stdout, io.Discard); code != 0 {
		t.Errorf("%v: exit %d", args, code)
	}
	if err := vocabulary.Check(stdout.String()); err != nil {
		t.Errorf("%v: %v", args, err)
	}
	if strings.Contains(stdout.String(), "\n  -dir") {
		t.Errorf("%v: flags have one hyphen", args)
	}
	return stdout.String()
}

func TestHelpListsEveryCommandAndEachHasItsOwn(t *testing.T) {
	var unknown strings.Builder
	if code := runAgents(t.Context(), []string{"reboot"}, io.Discard, &unknown); code != 2 {
		t.Errorf("an unknown command exits with %d", code)
	}
	overviews := []string{helpPage(t, "--help"), helpPage(t, "-h"), helpPage(t, "help"), unknown.String()}
	for _, name := range []string{"check", "config", "leave", "witness", "keeper", "version"} {
		for _, overview := range overviews {
			if !strings.Contains(overview, "\n  "+name+" ") {
				t.Errorf("%s is not listed in:\n%s", name, overview)
			}
		}
		for _, page := range []string{helpPage(t, name, "--help"), helpPage(t, "help", name)} {
			if !strings.HasPrefix(page, "Usage: muster-agent "+name) {
				t.Errorf("help of %s:\n%s", name, page)
			}
		}
	}
}
