package main

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/tools/vocabulary"
)

func helpPage(t *testing.T, args ...string) string {
	t.Helper()
	var stdout strings.Builder
	if err := command(t.Context(), args, &stdout, io.Discard); err != nil {
		t.Errorf("%v: %v", args, err)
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
	unknown := command(t.Context(), []string{"reboot"}, io.Discard, io.Discard)
	if unknown == nil {
		t.Fatal("an unknown command succeeds")
	}
	overviews := []string{helpPage(t, "--help"), helpPage(t, "-h"), helpPage(t, "help"), unknown.Error()}
	for _, name := range []string{"config", "rejoin", "skip", "verify", "version"} {
		for _, overview := range overviews {
			if !strings.Contains(overview, "\n  "+name+" ") {
				t.Errorf("%s is not listed in:\n%s", name, overview)
			}
		}
		for _, page := range []string{helpPage(t, name, "--help"), helpPage(t, "help", name)} {
			if !strings.HasPrefix(page, "Usage: muster-controller "+name) {
				t.Errorf("help of %s:\n%s", name, page)
			}
		}
	}
}

func TestUnknownFlagIsAUsageErrorThatPointsToHelp(t *testing.T) {
	err := command(t.Context(), []string{"verify", "--colour"}, io.Discard, io.Discard)
	if !errors.Is(err, errUsage) || !strings.Contains(err.Error(), "muster-controller verify --help") {
		t.Errorf("got %v", err)
	}
}
