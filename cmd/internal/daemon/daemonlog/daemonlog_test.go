package daemonlog

import (
	"bytes"
	"errors"
	"flag"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/daemonconfig"
)

func logOneLine(args ...string) (string, error) {
	var options Options
	flags := flag.NewFlagSet("daemon", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	if err := options.AddFlags(flags); err != nil {
		return "", err
	}
	file := daemonconfig.Attach(flags)
	if err := errors.Join(flags.Parse(args), file.Load()); err != nil {
		return "", err
	}
	var out bytes.Buffer
	options.NewLogger(&out).Warn("slow", "took", 1500*time.Millisecond, "job", 7, "error", io.EOF)
	return out.String(), nil
}

func TestAFlagOverridesTheFileAndTheFileTheVariable(t *testing.T) {
	const text, json = `level=WARN msg=slow took=1.5s job=7 error=EOF`, `"level":"WARN","msg":"slow","took":"1.5s","job":7,"error":"EOF"}`
	file := filepath.Join(t.TempDir(), "daemon.yaml")
	if err := os.WriteFile(file, []byte("log-format: json\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct{ variable, args, want string }{
		{"", "", text},
		{"json", "", json},
		{"", "--log-format json", json},
		{"text", "--config " + file, json},
		{"json", "--config " + file + " --log-format text", text},
	} {
		t.Setenv(formatVariable, test.variable)
		if got, err := logOneLine(strings.Fields(test.args)...); err != nil || !strings.HasSuffix(got, test.want+"\n") {
			t.Errorf("variable %q, arguments %q: logged %q, %v", test.variable, test.args, got, err)
		}
	}
}

func TestAnUnknownFormatIsRefusedWithTheChoices(t *testing.T) {
	_, flagErr := logOneLine("--log-format", "xml")
	t.Setenv(formatVariable, "xml")
	_, variableErr := logOneLine()
	for _, err := range []error{flagErr, variableErr} {
		if err == nil || !strings.Contains(err.Error(), "use text or json") {
			t.Errorf("got %v", err)
		}
	}
}
