package imagespec

import (
	"slices"
	"strings"
	"testing"
)

func TestOnlyBracedNamesAreExpanded(t *testing.T) {
	config := Config{
		Env:          []string{"A=${HOME}/x:${UNSET}", "B=$HOME ${HOME:-y} ${"},
		Mounts:       []Mount{{Source: "${HOME}/data", Target: "/data"}},
		HasVariables: true,
	}
	got := config.Expand([]string{"HOME=/home/u"})
	if !slices.Equal(got.Env, []string{"A=/home/u/x:", "B=$HOME ${HOME:-y} ${"}) || got.Mounts[0].Source != "/home/u/data" {
		t.Errorf("expanded to %+v", got)
	}
	config.HasVariables = false
	if got := config.Expand([]string{"HOME=/home/u"}); got.Env[0] != "A=${HOME}/x:${UNSET}" {
		t.Errorf("the environment of an OCI image became %q", got.Env)
	}
}

func TestExpansionIsBounded(t *testing.T) {
	config := Config{Env: []string{"A=" + strings.Repeat("${B}", 1000)}, HasVariables: true}
	got := config.Expand([]string{"B=" + strings.Repeat("x", 100<<10)})
	if size := len(got.Env[0]); size > 2*maxExpandedBytes {
		t.Errorf("expanded to %d bytes", size)
	}
}
