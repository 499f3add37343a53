package taskdefaults

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/environ"
)

func TestOnlyShellsThatMayMissBashEnvAreHookedAndOnlyOnce(t *testing.T) {
	defaults := []string{"BASH_ENV=/muster-hook.sh"}
	for _, marked := range []string{
		"#!/bin/bash -l\n#SBATCH -N2\n\n@srun x\n", "#!/usr/bin/env -S bash --login\n@x", "#!/bin/sh\n@x",
		"#!/bin/bash\nx", "#!/bin/tcsh\nx", "#!/usr/bin/env python3\nx", "#!/bin/sh\n'''exec' python $0\n'''",
	} {
		script := strings.ReplaceAll(marked, "@", "")
		want := strings.ReplaceAll(marked, "@", "[ ! -r '/muster-hook.sh' ] || . '/muster-hook.sh'; ")
		if got := HookScript(HookScript([]byte(script), defaults), defaults); string(got) != want {
			t.Errorf("got %q, not %q", got, want)
		}
		if got := HookScript([]byte(script), []string{"BASH_ENV=/etc/bash.bashrc"}); string(got) != script {
			t.Errorf("an image's BASH_ENV made %q", got)
		}
	}
}

func TestANodeReplacesAnotherNodesValueButNotTheUsers(t *testing.T) {
	on := func(node string) []string { return []string{"DIR=" + node, nodeValuePrefix + "DIR=" + node} }
	for want, submitted := range map[string][]string{"n3": on("n1"), "mine": append(on("n1"), "DIR=mine")} {
		if got, _ := environ.Lookup(Apply(Apply(submitted, on("n2")), on("n3")), "DIR"); got != want {
			t.Errorf("got %q, not %q", got, want)
		}
	}
}
