package main

import (
	"io"
	"strings"
	"testing"
)

func TestFabricOptionsThatCannotWorkAreRefused(t *testing.T) {
	for option, want := range map[string]string{
		"--fabric-ports=mlx5_0,^mlx5_[1": `"^mlx5_[1" is not a shell pattern`,
		"--fabric-min-rate=400":          "needs --fabric-min-ports",
	} {
		if _, err := parse([]string{option}, io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", option, err, want)
		}
	}
}
