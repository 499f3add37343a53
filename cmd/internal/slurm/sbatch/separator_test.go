package sbatch

import (
	"testing"

	"google.golang.org/protobuf/proto"
)

func TestTheSeparatorOfComponentsIsReadInAnyCase(t *testing.T) {
	c := server(t)
	for i, separator := range []string{"hetjob", "HetJob", "PACKJOB"} {
		if got := try(t, c, "#!/bin/sh\n#SBATCH -n2\n#SBATCH "+separator+"\n#SBATCH -n3\ntrue\n", nil); got.Code != 0 {
			t.Fatalf("%s: %+v", separator, got)
		}
		if got, want := c.Submitted[i].GetSpec().GetResources(), c.Submitted[0].GetSpec().GetResources(); !proto.Equal(got, want) {
			t.Errorf("%s asks for %v, want %v", separator, got, want)
		}
	}
}
