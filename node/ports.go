package node

import (
	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/freeport"
)

// reservePorts puts into a step's record the free ports that it needs, and keeps them until its start. Agent.mu is held.
func (t *attemptTable) reservePorts(s *step) error {
	order := s.record.GetOrder()
	if environ.WantsPort(order, order.GetSteps()[0]) {
		reservation, port, err := freeport.Reserve(t.listPorts()...)
		if err != nil {
			return err
		}
		s.ports, s.record.Port = append(s.ports, reservation), port
	}
	if environ.IsReplica(order, order.GetSteps()[0]) {
		reservation, port, err := freeport.ReserveAgain(t.findEarlierPort(s), t.listPorts()...)
		if err != nil {
			return err
		}
		s.ports, s.record.ServicePort = append(s.ports, reservation), port
	}
	return nil
}

// listPorts returns the ports of the steps that are not over. A server may load for many minutes before it binds its port.
func (t *attemptTable) listPorts() (ports []uint32) {
	for _, at := range t.open() {
		for _, s := range at.steps {
			if !s.phase.IsOver() {
				ports = append(ports, s.record.GetPort(), s.record.GetServicePort())
			}
		}
	}
	return ports
}

// findEarlierPort returns the port that a step's replica had last on this node; 0 if it had none.
func (t *attemptTable) findEarlierPort(next *step) uint32 {
	var last *step
	for _, at := range t.byJob[next.key.Job] {
		for _, s := range at.steps {
			if s.record.GetServicePort() == 0 {
				continue
			}
			isSameReplica := s.spec().GetRole() == next.spec().GetRole() && s.spec().GetGroup().GetIndex() == next.spec().GetGroup().GetIndex()
			isLater := last == nil || s.key.Attempt > last.key.Attempt || s.key.Attempt == last.key.Attempt && s.id > last.id
			if isSameReplica && isLater {
				last = s
			}
		}
	}
	if last == nil {
		return 0
	}
	return last.record.GetServicePort()
}
