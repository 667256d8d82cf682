package peer

// spareConns is how many unused Raft connections are kept open to a far node: one for heartbeats, and one
// for entries. Connecting takes three round trips, which would more than double the time of a failover.
const spareConns = 2

// SetFar says whether the node is far away. If so, spare connections to it are kept open, and crash
// detection allows for the distance. Call it regularly, because it also replaces the spares that were used.
func (p *Peer) SetFar(far bool) {
	p.far.Store(far)
	if !far {
		p.closeSpares()
		return
	}
	if p.Err() == nil && p.dialingSpares.CompareAndSwap(false, true) {
		p.n.spawn(p.dialSpares)
	}
}

// isFar reports what SetFar has last said of a node.
func (n *Network) isFar(name string) bool {
	p := n.existingPeer(name)
	return p != nil && p.far.Load()
}

// dialSpares connects until there are enough spares, or an attempt fails. Only one call runs at a time.
func (p *Peer) dialSpares() {
	defer p.dialingSpares.Store(false)
	for len(p.spares) < cap(p.spares) {
		c, err := p.n.dial(p.n.ctx, p.name, kindRaft)
		if err != nil {
			return
		}
		p.spares <- c
	}
}

// takeSpare returns a spare connection, or nil if there is none.
func (p *Peer) takeSpare() *conn {
	select {
	case c := <-p.spares:
		return c
	default:
		return nil
	}
}

func (p *Peer) closeSpares() {
	for c := p.takeSpare(); c != nil; c = p.takeSpare() {
		c.Close()
	}
}
