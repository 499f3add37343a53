package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
)

const (
	// restrictionSysctl is 1 on Ubuntu 24.04. A program without a profile then has no capability in a user namespace that it creates.
	restrictionSysctl = "kernel.apparmor_restrict_unprivileged_userns"
	profilePath       = "/etc/apparmor.d/muster-container"
)

// profileFormat needs AppArmor 4. The packages' scripts recognise their file by its first line.
const profileFormat = `# Written by muster-container. Put changes into local/muster-container.
abi <abi/4.0>,
include <tunables/global>

profile muster-container "%s" flags=(unconfined) {
  userns,

  include if exists <local/muster-container>
}
`

// PrintProfile prints the AppArmor profile that lets this program, at its present path, use user namespaces.
func PrintProfile([]string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	if strings.ContainsAny(program, "\"\\*?[]{}^\n") {
		return fmt.Errorf("AppArmor would read %q as a pattern; install Muster in a directory with a plain name", program)
	}
	_, err = fmt.Printf(profileFormat, program)
	return err
}

// explainDenial adds the remedy to an error of creating or using a user namespace: AppArmor's if that can be the cause, or else usual.
func explainDenial(err error, usual string) error {
	setting, _ := os.ReadFile("/proc/sys/" + strings.ReplaceAll(restrictionSysctl, ".", "/")) // Other kernels lack it.
	isRestricted := strings.TrimSpace(string(setting)) == "1"
	program, pathErr := os.Executable()
	if !isRestricted || !errors.Is(err, fs.ErrPermission) || pathErr != nil {
		return fmt.Errorf("%w; %s", err, usual)
	}
	return fmt.Errorf("%w, and the sysctl %s is 1; as root on the node, run `'%s' %s >%s && apparmor_parser -r %[5]s`",
		err, restrictionSysctl, program, ProfileCommand, profilePath)
}
