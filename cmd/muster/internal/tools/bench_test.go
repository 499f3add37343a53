package tools

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/request"
)

func TestAMissingBenchmarkProgramIsNamedWithTheRemedy(t *testing.T) {
	err := execBench(request.Request{})
	if !strings.Contains(err.Error(), "install muster-bench beside muster") {
		t.Errorf("got %q", err)
	}
}
