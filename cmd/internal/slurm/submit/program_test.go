package submit

import (
	"os"
	"strings"
	"testing"
)

func TestASecretInTheProgramsPlaceIsRefusedAndNotQuoted(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("lr=0.1", nil, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, word := range []string{"KEY=secret", "KEY=a/secret", "KEY=secret python", "python train.py --key secret", "env KEY=secret python"} {
		if err := CheckProgram(word); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q gives %v", word, err)
		}
	}
	for _, word := range []string{"python", "./seed=1/run", "/runs/lr=0.1/run", "/my programs/train", "/old - new/train", "lr=0.1"} {
		if err := CheckProgram(word); err != nil {
			t.Errorf("%q gives %v", word, err)
		}
	}
}
