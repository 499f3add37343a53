package cli

import (
	"fmt"
	"os"
	"path/filepath"
)

// SiblingPath returns the path of a program that is installed beside muster.
func SiblingPath(name string) (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", fmt.Errorf("find the directory of muster: %w", err)
	}
	return filepath.Join(filepath.Dir(self), name), nil
}
