package wallclock

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/procstat"
)

const (
	// jumpLength is the size of the instruction that replaces the start of clock_gettime.
	jumpLength = 5
	// stopTimeout is far above the time that a process takes to stop, also on a slow disk.
	stopTimeout = 20 * time.Second
)

// shiftedClockGettime returns amd64 code that stands for clock_gettime(clock, *timespec).
func shiftedClockGettime(seconds int32) []byte {
	return slices.Concat(
		[]byte{0xb8, 0xe4, 0, 0, 0}, // mov $SYS_clock_gettime, %eax
		[]byte{0x0f, 0x05},          // syscall
		[]byte{0x85, 0xff},          // test %edi, %edi (CLOCK_REALTIME is 0)
		[]byte{0x75, 0x07},          // jnz to the ret
		binary.LittleEndian.AppendUint32([]byte{0x48, 0x81, 0x06}, uint32(seconds)), // addq $seconds, (%rsi)
		[]byte{0xc3}, // ret
	)
}

// Shift sets the offset of a process's wall clock from the real time. It stops the process for a moment. It may be repeated after an error.
func Shift(pid int, seconds int32) error {
	if runtime.GOARCH != "amd64" {
		return errors.New("shifting a process's clock is implemented only for amd64")
	}
	start, end, err := findVDSO(pid)
	if err != nil {
		return err
	}
	memory, err := os.OpenFile(fmt.Sprintf("/proc/%d/mem", pid), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer memory.Close()
	entry, err := findClockGettime(io.NewSectionReader(memory, start, end-start))
	if err != nil {
		return err
	}
	entry += start

	// The code goes into the padding of the last page.
	code := shiftedClockGettime(seconds)
	codeAddress := end - int64(len(code))
	padding := make([]byte, len(code))
	if _, err := memory.ReadAt(padding, codeAddress); err != nil {
		return err
	}
	isShifted := bytes.HasPrefix(padding, code[:jumpLength])
	if !isShifted && len(bytes.Trim(padding, "\x00")) > 0 {
		return errors.New("this kernel's vDSO has no padding")
	}

	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		return err
	}
	defer syscall.Kill(pid, syscall.SIGCONT)
	if err := awaitStopOutside(pid, entry+1, entry+jumpLength); err != nil {
		return err
	}
	if _, err := memory.WriteAt(code, codeAddress); err != nil {
		return err
	}
	_, err = memory.WriteAt(binary.LittleEndian.AppendUint32([]byte{0xe9}, uint32(codeAddress-entry-jumpLength)), entry)
	return err
}

func findVDSO(pid int) (start, end int64, err error) {
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return 0, 0, err
	}
	for line := range strings.Lines(string(maps)) {
		if strings.HasSuffix(line, "[vdso]\n") {
			_, err = fmt.Sscanf(line, "%x-%x", &start, &end)
			return start, end, err
		}
	}
	return 0, 0, fmt.Errorf("process %d has no vDSO", pid)
}

// findClockGettime returns the function's offset in the vDSO.
func findClockGettime(vdso io.ReaderAt) (int64, error) {
	library, err := elf.NewFile(vdso)
	if err != nil {
		return 0, err
	}
	symbols, err := library.DynamicSymbols()
	if err != nil {
		return 0, err
	}
	for _, symbol := range symbols {
		if symbol.Name == "__vdso_clock_gettime" {
			return int64(symbol.Value), nil
		}
	}
	return 0, errors.New("the vDSO has no clock_gettime")
}

// awaitStopOutside waits until all threads have stopped, and fails if one would continue at an address in [from, to).
func awaitStopOutside(pid int, from, to int64) error {
	for deadline := time.Now().Add(stopTimeout); !hasStopped(pid); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			return fmt.Errorf("process %d did not stop", pid)
		}
	}
	paths, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/syscall", pid)) // the pattern is valid
	for _, path := range paths {
		registers, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		counter, err := strconv.ParseInt(strings.TrimSpace(string(registers[bytes.LastIndexByte(registers, ' ')+1:])), 0, 64)
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		if from <= counter && counter < to {
			return errors.New("a thread stopped in the code to be replaced")
		}
	}
	return nil
}

func hasStopped(pid int) bool {
	threads, _ := procstat.Threads(pid) // none if the process is gone
	return !slices.ContainsFunc(threads, func(thread procstat.Stat) bool { return thread.State != 'T' })
}
