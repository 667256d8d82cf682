package server

import "log/slog"

// reservedDescriptors is how many open files a node reserves for itself: for its data, the
// other nodes and operators.
const reservedDescriptors = 128

// maxConnsWithin returns how many client connections are possible if the process can have
// limit open files. The node reserves at most half of the files.
func maxConnsWithin(limit uint64, wanted int) int {
	free := limit - min(reservedDescriptors, limit/2)
	return int(min(uint64(wanted), max(free, 1)))
}

// effectiveMaxConns returns how many client connections this process can have. memory is how many its memory limit
// allows. effectiveMaxConns warns if that is less than wanted.
func effectiveMaxConns(wanted, memory int, log *slog.Logger) int {
	n := wanted
	if limit, ok := descriptorLimit(); ok {
		n = maxConnsWithin(limit, wanted)
	}
	if n < wanted {
		log.Warn("the limit on open files allows fewer client connections than --max-conns", "max_conns", wanted, "allowed", n)
	}
	if memory < n {
		log.Warn("the memory limit allows fewer client connections than --max-conns: raise GOMEMLIMIT if there is more memory", "max_conns", wanted, "allowed", memory)
	}
	return min(n, memory)
}
