package scontrol

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestRebootTakesSlurmsWordsInAnyOrderAndCase(t *testing.T) {
	got, err := parseReboot([]string{"n[1-2]", "Reason=new kernel=6.8", "nextstate=down", "asap"})
	want := &apiv1.RebootNodesRequest{
		Names: []string{"n1", "n2"}, Asap: true, Reason: "new kernel=6.8", NextState: apiv1.RebootNextState_REBOOT_NEXT_STATE_DOWN,
	}
	if err != nil || !proto.Equal(got, want) {
		t.Errorf("got %v, %v", got, err)
	}
	if got, err := parseReboot([]string{"ALL"}); err != nil || !got.All {
		t.Errorf("ALL: got %v, %v", got, err)
	}
	for line, cause := range map[string]string{
		"ASAP": "name the nodes", "nextstate=idle n1": "RESUME or DOWN", "when=now n1": "no option when", "reason=patch all n1": "quote a reason",
	} {
		if _, err := parseReboot(strings.Fields(line)); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s: got %v, want %q", line, err, cause)
		}
	}
}
