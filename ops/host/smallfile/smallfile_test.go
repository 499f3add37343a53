package smallfile

import (
	"errors"
	"strings"
	"testing"
)

func TestInputIsReadWholeOrRefused(t *testing.T) {
	if data, err := ReadArgument("-", strings.NewReader("four"), 4); string(data) != "four" || err != nil {
		t.Errorf("input at the limit: %q, %v", data, err)
	}
	if data, err := ReadArgument("-", strings.NewReader("fives"), 4); data != nil || !errors.Is(err, ErrTooLarge) {
		t.Errorf("input above the limit: %q, %v", data, err)
	}
}

func TestAnEndlessFileIsRefusedByName(t *testing.T) {
	const want = "/dev/zero is larger than 1 MiB; check that it is the right file"
	if _, err := Read("/dev/zero", 1<<20); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
