package subprocess

import "testing"

func TestOutputOfAChildIsBounded(t *testing.T) {
	head, tail := &Head{Limit: 4}, &Tail{Limit: 7}
	cmd := Command(t.Context(), "/bin/sh", "-c", "seq 100000; seq 100000 >&2")
	cmd.Stdout, cmd.Stderr = head, tail
	if err := RunForStatus(cmd); err != nil {
		t.Fatal(err)
	}
	if head.String() != "1\n2\n" || !head.Truncated || string(tail.Bytes()) != "100000\n" {
		t.Errorf("head %.20q (truncated: %v), tail %.20q", head, head.Truncated, tail.Bytes())
	}
}
