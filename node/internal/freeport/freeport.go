package freeport

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
)

const (
	// Min and Max bound the ports. They are below the range from which the kernel takes ports by itself.
	Min, Max = 20000, 31999
	maxTries = 200
)

// Reserve returns a port that nothing else can bind until the reservation is closed. taken are ports that may be unbound, but are
// meant for others.
func Reserve(taken ...uint32) (reservation io.Closer, port uint32, err error) {
	err = syscall.EADDRINUSE
	for range maxTries {
		port := Min + rand.Uint32N(Max-Min+1)
		if slices.Contains(taken, port) {
			continue
		}
		if reservation, err = bindAll(port, false); err == nil {
			return reservation, port, nil
		}
	}
	return nil, 0, fmt.Errorf("find a free port: %w", err)
}

// ReserveAgain is Reserve for a server that restarts. It prefers the port that the server had before, which may be 0.
func ReserveAgain(before uint32, taken ...uint32) (reservation io.Closer, port uint32, err error) {
	if before != 0 && !slices.Contains(taken, before) {
		// The server's old connections linger. Linux lets this bind pass them only if the server sets SO_REUSEADDR too.
		if reservation, err = bindAll(before, true); err == nil {
			return reservation, before, nil
		}
	}
	return Reserve(taken...)
}

func bindAll(port uint32, reusesAddress bool) (io.Closer, error) {
	reservation, err := bind(syscall.AF_INET6, &syscall.SockaddrInet6{Port: int(port)}, reusesAddress)
	if errors.Is(err, syscall.EAFNOSUPPORT) {
		return bind(syscall.AF_INET, &syscall.SockaddrInet4{Port: int(port)}, reusesAddress)
	}
	return reservation, err
}

func bind(family int, address syscall.Sockaddr, reusesAddress bool) (io.Closer, error) {
	fd, err := syscall.Socket(family, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	if family == syscall.AF_INET6 { // The port must be free for IPv4 too, whatever the system's default.
		err = syscall.SetsockoptInt(fd, syscall.IPPROTO_IPV6, syscall.IPV6_V6ONLY, 0)
	}
	if reusesAddress {
		err = errors.Join(err, syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
	}
	if err = errors.Join(err, syscall.Bind(fd, address)); err != nil {
		return nil, errors.Join(err, syscall.Close(fd))
	}
	return os.NewFile(uintptr(fd), "reserved port"), nil
}
