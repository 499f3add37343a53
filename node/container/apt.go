package container

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	aptSettingsDir = "/etc/apt/apt.conf.d"
	// aptSetting keeps apt from switching to the user _apt, which it verifies and which the container cannot become.
	aptSetting = "APT::Sandbox::User \"root\";\n"
)

// addAptSetting lets root use apt in an image that has it. The setting is a mount, so a saved image gets only an empty file.
func (s *session) addAptSetting(list *mountList, imageRoot string) error {
	if !s.options.GetRemapRoot() && os.Getuid() != 0 {
		return nil
	}
	if !hasDir(imageRoot, aptSettingsDir) {
		return nil
	}
	source := filepath.Join(s.dir, "apt.conf")
	if err := writeReadable(source, aptSetting); err != nil {
		return fmt.Errorf("writing the container's setting for apt: %w", err)
	}
	list.bind(source, filepath.Join(aptSettingsDir, "99muster"))
	return nil
}

func hasDir(imageRoot, path string) bool {
	image, err := os.Open(imageRoot)
	if err != nil {
		return false
	}
	defer image.Close()
	dir, err := openInRoot(image, path, unix.O_PATH|unix.O_DIRECTORY)
	return err == nil && dir.Close() == nil
}
