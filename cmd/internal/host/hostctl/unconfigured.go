package hostctl

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// ConversionRemedy is for a daemon that is started with flags. `muster init` refuses such a host, and `muster host start` cannot start it.
const ConversionRemedy = "write the file from the daemon's flags, as \"From flags to configuration files\" in " +
	"docs/operator/from-flags.md shows"

// CheckHasConfigFiles names a daemon that has a certificate in its usual directory, but no configuration file.
func (h *Host) CheckHasConfigFiles(daemons ...Daemon) error {
	for _, d := range daemons {
		dir := h.Layout.AgentDir()
		if d == Controller {
			dir = h.Layout.ControllerDir()
		}
		_, err := os.Stat(filepath.Join(dir, "tls", "cert.pem"))
		_, dirErr := os.Stat(dir)
		isClosed := dirErr == nil && errors.Is(err, fs.ErrPermission) // to a caller who is not root
		if (err == nil || isClosed) && !h.IsConfigured(d) {
			return fmt.Errorf("%s has its data in %s, but no %s", d.Program(), dir, h.ConfigPath(d))
		}
	}
	return nil
}

// ExplainMissingConfig returns the error for daemons that have no configuration file.
func (h *Host) ExplainMissingConfig(daemons ...Daemon) error {
	if err := h.CheckHasConfigFiles(daemons...); err != nil {
		return fmt.Errorf("%w: %s", err, ConversionRemedy)
	}
	const remedy = "run `muster init` or `muster join`; for a daemon that is started with flags, " + ConversionRemedy
	if len(daemons) > 1 {
		return fmt.Errorf("this host is not set up: %s has no configuration; %s", h.Layout.ConfigDir(), remedy)
	}
	return fmt.Errorf("this host has no %s: %s does not exist; %s", daemons[0], h.ConfigPath(daemons[0]), remedy)
}
