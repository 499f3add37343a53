package smallfile

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// MaxCredentialBytes is far more than a token, a key or a bundle of certificates takes.
const MaxCredentialBytes = 4 << 20

// ErrTooLarge is in the error for input that exceeds its limit.
var ErrTooLarge = errors.New("check that it is the right file")

// Read returns the contents of a file of at most maxBytes.
func Read(path string, maxBytes int) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return ReadFrom(path, file, maxBytes)
}

// ReadArgument is Read for the argument of a command, where "-" means the standard input.
func ReadArgument(path string, stdin io.Reader, maxBytes int) ([]byte, error) {
	if path == "-" {
		return ReadFrom("the standard input", stdin, maxBytes)
	}
	return Read(path, maxBytes)
}

// ReadFrom is Read for a file that is open. Its name appears in errors.
func ReadFrom(name string, r io.Reader, maxBytes int) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, int64(maxBytes)+1))
	if err != nil {
		return nil, err
	}
	if len(data) > maxBytes {
		return nil, fmt.Errorf("%s is larger than %s; %w", name, formatSize(maxBytes), ErrTooLarge)
	}
	return data, nil
}

func formatSize(bytes int) string {
	const mib = 1 << 20
	if bytes%mib == 0 {
		return fmt.Sprintf("%d MiB", bytes/mib)
	}
	return fmt.Sprintf("%d bytes", bytes)
}
