package freeport

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"syscall"
)

const (
	// Min and Max bound the ports. They are below the range from which the kernel takes ports by itself.
	Min, Max = 20000, 31999
	maxTries = 200
)

// Reserve returns a port that nothing else can bind until the reservation is closed.
func Reserve() (reservation io.Closer, port uint32, err error) {
	for range maxTries {
		port := Min + rand.IntN(Max-Min+1)
		reservation, err = bind(syscall.AF_INET6, &syscall.SockaddrInet6{Port: port})
		if errors.Is(err, syscall.EAFNOSUPPORT) {
			reservation, err = bind(syscall.AF_INET, &syscall.SockaddrInet4{Port: port})
		}
		if err == nil {
			return reservation, uint32(port), nil
		}
	}
	return nil, 0, fmt.Errorf("find a free port for the rendezvous: %w", err)
}

func bind(family int, address syscall.Sockaddr) (io.Closer, error) {
	fd, err := syscall.Socket(family, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	if family == syscall.AF_INET6 { // The port must be free for IPv4 too, whatever the system's default.
		err = syscall.SetsockoptInt(fd, syscall.IPPROTO_IPV6, syscall.IPV6_V6ONLY, 0)
	}
	if err = errors.Join(err, syscall.Bind(fd, address)); err != nil {
		return nil, errors.Join(err, syscall.Close(fd))
	}
	return os.NewFile(uintptr(fd), "rendezvous port"), nil
}
