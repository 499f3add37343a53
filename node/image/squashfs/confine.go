package squashfs

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/image/imagespec"
)

const (
	// Version 1 of Landlock forbids hard links between directories, which images have.
	minLandlockVersion      = 2
	truncateLandlockVersion = 3

	writeAccess = unix.LANDLOCK_ACCESS_FS_WRITE_FILE | unix.LANDLOCK_ACCESS_FS_REMOVE_DIR | unix.LANDLOCK_ACCESS_FS_REMOVE_FILE |
		unix.LANDLOCK_ACCESS_FS_MAKE_CHAR | unix.LANDLOCK_ACCESS_FS_MAKE_DIR | unix.LANDLOCK_ACCESS_FS_MAKE_REG |
		unix.LANDLOCK_ACCESS_FS_MAKE_SOCK | unix.LANDLOCK_ACCESS_FS_MAKE_FIFO | unix.LANDLOCK_ACCESS_FS_MAKE_BLOCK |
		unix.LANDLOCK_ACCESS_FS_MAKE_SYM | unix.LANDLOCK_ACCESS_FS_REFER
)

// Risk is the warning for a host that cannot unpack safely.
const Risk = "unsquashfs is older than 4.5.1 and the kernel cannot confine it, so a crafted .sqsh or .sif image may overwrite its user's files"

// Remedy removes the Risk.
const Remedy = "put squashfs-tools 4.5.1 or later in the job's PATH (conda-forge has it), or unpack the image and give its directory"

// HasRisk reports whether this host has no Landlock, and an unsquashfs in PATH that needs it.
func HasRisk() bool {
	program, err := exec.LookPath("unsquashfs")
	return err == nil && landlockVersion() < minLandlockVersion && !isSafeUnconfined(program)
}

// startConfined starts unsquashfs so that it writes only below dir. The command needs a Stdout and a Stderr, because the confined thread
// cannot open /dev/null for writing.
func startConfined(command *exec.Cmd, dir string) error {
	version := landlockVersion()
	if version < minLandlockVersion {
		// For other users the risk is that of enroot, which calls the same program. `muster doctor host` warns of it.
		if os.Geteuid() == 0 && !isSafeUnconfined(command.Path) {
			return imagespec.Failf(imagespec.CauseOther, "this node cannot unpack squashfs files safely as root; %s", Remedy)
		}
		return command.Start()
	}
	started := make(chan error, 1)
	go func() {
		// The restriction is permanent, so the thread stays locked and ends with the goroutine.
		runtime.LockOSThread()
		if err := restrictThread(dir, version); err != nil {
			started <- imagespec.Failf(imagespec.CauseOther, "cannot confine unsquashfs with Landlock: %v", err)
			return
		}
		started <- command.Start()
	}()
	return <-started
}

func isSafeUnconfined(unsquashfs string) bool {
	banner, _ := exec.Command(unsquashfs, "-version").Output() // It exits with 1 after printing its version.
	return checksFileNames(string(banner))
}

// checksFileNames reports whether the output of "unsquashfs -version" names 4.5.1 or later.
func checksFileNames(banner string) bool {
	version := make([]int, 3)
	// A version may have two parts, so an error is expected. Without a version all parts stay 0.
	_, _ = fmt.Sscanf(banner, "unsquashfs version %d.%d.%d", &version[0], &version[1], &version[2])
	return slices.Compare(version, []int{4, 5, 1}) >= 0
}

// landlockVersion is 0 if the kernel has no Landlock.
func landlockVersion() int {
	version, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, unix.LANDLOCK_CREATE_RULESET_VERSION)
	if errno != 0 {
		return 0
	}
	return int(version)
}

func restrictThread(dir string, version int) error {
	attributes := unix.LandlockRulesetAttr{Handled_access_fs: writeAccess}
	if version >= truncateLandlockVersion {
		attributes.Handled_access_fs |= unix.LANDLOCK_ACCESS_FS_TRUNCATE
	}
	ruleset, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&attributes)), unsafe.Sizeof(attributes), 0)
	if errno != 0 {
		return fmt.Errorf("create a ruleset: %w", errno)
	}
	defer unix.Close(int(ruleset))
	parent, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open %s: %w", dir, err)
	}
	defer unix.Close(parent)
	rule := unix.LandlockPathBeneathAttr{Allowed_access: attributes.Handled_access_fs, Parent_fd: int32(parent)}
	if _, _, errno := unix.Syscall6(unix.SYS_LANDLOCK_ADD_RULE, ruleset, unix.LANDLOCK_RULE_PATH_BENEATH, uintptr(unsafe.Pointer(&rule)), 0, 0, 0); errno != 0 {
		return fmt.Errorf("add a rule: %w", errno)
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}
	if _, _, errno := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, ruleset, 0, 0); errno != 0 {
		return fmt.Errorf("enforce the ruleset: %w", errno)
	}
	return nil
}
