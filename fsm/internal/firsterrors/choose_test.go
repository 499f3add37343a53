package firsterrors

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAStepKeepsOneSmallErrorHoweverManyNodesReport(t *testing.T) {
	var first *apiv1.ProgramError
	for i := range int64(2048) {
		first = Take(first, &apiv1.ProgramError{
			Kind: apiv1.ErrorKind_ERROR_KIND_NODE, Text: strings.Repeat("x", maxTextBytes),
			Time: &timestamppb.Timestamp{Seconds: 9000 - i}, Nodes: []string{"another"}, NodeCount: 7,
		}, fmt.Sprint("n", i))
	}
	if proto.Size(first) > 1024 || first.NodeCount != 2048 || first.Nodes[0] != "n2047" || slices.Contains(first.Nodes, "another") {
		t.Errorf("the error is %v", first)
	}
	if first.Text += "x"; Take(nil, first, "n1") != nil {
		t.Error("an error beyond the bounds was taken")
	}
}
