package notation

import (
	"strconv"
	"strings"
)

// CutLicense reads "NAME" or "NAME:COUNT". The count is 0 if it is no number.
func CutLicense(entry string) (name string, count uint32) {
	name, digits, isCounted := strings.Cut(entry, ":")
	if !isCounted {
		return name, 1
	}
	n, err := strconv.ParseUint(digits, 10, 32)
	if err != nil {
		return name, 0
	}
	return name, uint32(n)
}
