package matrix

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/faultfs"
	"github.com/parley-chat/parley/test/lab/netns"
	"github.com/parley-chat/parley/test/lab/pushservice"
)

const (
	// reliefWithin is how soon users must no longer feel a sick node.
	reliefWithin = 12 * time.Second
	// promptly is how long a message may take from one user to another after that.
	promptly = time.Second
)

// sickness is a way in which one node can be sick.
type sickness struct {
	name, fault string
	begin       func(w *ward, n *local.Node)
	// warning is a part of what 'parley status' must say about the node.
	warning string
}

var sicknesses = []sickness{
	{"disk", "takes 500 ms for each sync", func(w *ward, n *local.Node) { w.slowDisk(n, 500*time.Millisecond) }, "its disk is slow"},
	{"processor", "runs only for a tenth of each second", (*ward).starve, "too little processor time"},
	{"loss", "loses 30 % of the packets to and from the other nodes", func(w *ward, n *local.Node) {
		w.disturb(n, harness.OtherNodes(w.Cluster, n), netns.Fault{Loss: 30})
	}, "it is sick"},
	{"mtu", "loses all packets over 1,400 bytes to and from the other nodes", func(w *ward, n *local.Node) {
		w.disturb(n, harness.OtherNodes(w.Cluster, n), netns.Fault{MTU: 1400})
	}, "large packets get lost"},
	{"cut", "reaches clients, but no other node", func(w *ward, n *local.Node) {
		w.disturb(n, harness.OtherNodes(w.Cluster, n), netns.Fault{})
	}, "does not answer"},
}

// sickScenarios returns the scenarios in which a node is sick, but not dead. Each exists for three nodes and for five.
func sickScenarios() (all []scenario) {
	const relief = "within 12 s, messages are prompt again for a reader that began at that node, and an alert that is " +
		"posted there arrives; the node does not lead, and status names it; at most three elections"
	add := func(name, fault, expect string, run func(*ward)) {
		for suffix, nodes := range map[string]int{"": 3, "-five": 5} {
			all = append(all, scenario{
				name: "sick-" + name + suffix, fault: fmt.Sprintf("%d nodes: %s", nodes, fault), expect: expect,
				needs: []requirement{needNetwork, needFUSE},
				run:   func(e *env) { runWard(e, nodes, run) },
			})
		}
	}
	for _, s := range sicknesses {
		add(s.name+"-leader", "the leader "+s.fault, relief, func(w *ward) { w.treat(s, w.leader()) })
		add(s.name+"-follower", "a follower "+s.fault, relief, func(w *ward) { w.treat(s, w.follower()) })
	}
	add("bridge", "only the link between the leader and a follower fails", relief, sickBridge)
	add("election", "all disks take 200 ms for each sync, and then the leader is killed",
		"no node steps aside, and there is no election before the kill; a leader commits within 15 s after it", sickElection)
	add("night", "a follower's disk is slow for a minute, while one other node after another is killed or loses packets",
		"commits never pause for more than 20 s; after the repair, all nodes serve again", sickNight)
	add("no-route", "only the leader cannot reach the push service",
		"a page arrives within 15 s, without an election, and status names the leader", sickWithoutRoute)
	slices.SortFunc(all, func(a, b scenario) int { return strings.Compare(a.name, b.name) })
	return all
}

// ward is a cluster under load whose nodes can be made sick. Its room #ops has the member ann.
type ward struct {
	*env
	net     *netns.Net
	faults  []netns.Fault
	repairs []func()
	session *parley.Session // ann's
}

func runWard(e *env, nodes int, run func(*ward)) {
	w := &ward{env: e, net: startNet(e, setup{nodes: nodes, rate: 100, faultyDisks: true})}
	anonymous := harness.NewClientWith(e.T, client.Config{Servers: e.Servers(), Dial: e.Dial}).Session()
	harness.MustDo(e.T, anonymous, parley.CreateUser{Name: "ann", Password: annsLogin.Password})
	w.session = w.connect(client.Config{Servers: e.Servers()}).Session()
	harness.MustDo(e.T, w.session, parley.CreateRoom{Name: "#ops", By: "ann"})
	defer w.repair()
	run(w)
}

var annsLogin = parley.Credentials{User: "ann", Password: "a long password"}

// connect returns a client that is logged in as ann.
func (w *ward) connect(cfg client.Config) *client.Client {
	cfg.Dial = w.Dial
	cfg.Credentials = func(context.Context) (parley.Credentials, error) { return annsLogin, nil }
	return harness.NewClientWith(w.T, cfg)
}

func (w *ward) repair() {
	for _, repair := range w.repairs {
		repair()
	}
	w.faults, w.repairs = nil, nil
	w.heal(w.net)
}

func (w *ward) slowDisk(n *local.Node, sync time.Duration) {
	w.fault("disk slow", "%s: %v", n.Name, sync)
	w.disks[n].Set(faultfs.Trouble{On: faultfs.Syncs, Delay: sync})
	w.repairs = append(w.repairs, func() { w.disks[n].Set(faultfs.Trouble{}) })
}

// disturb adds a fault to the links between a node and some others, in both directions.
func (w *ward) disturb(n *local.Node, others []*local.Node, fault netns.Fault) {
	for _, link := range netns.Split([]string{n.Name}, nodeNames(others)) {
		fault.From, fault.To = link.From, link.To
		w.faults = append(w.faults, fault)
	}
	w.cut(w.net, "bad links", w.faults...)
}

// starve freezes a node for nine tenths of each second.
func (w *ward) starve(n *local.Node) {
	w.fault("starved", "%s", n.Name)
	ctx, cancel := context.WithCancel(w.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for pause.For(ctx, 100*time.Millisecond) {
			if err := n.Pause(); err != nil {
				w.Error(err)
			}
			pause.For(ctx, 900*time.Millisecond)
			if err := n.Resume(); err != nil {
				w.Error(err)
			}
		}
	})
	w.repairs = append(w.repairs, cancel, running.Wait)
}

// treat makes a node sick, and checks that users soon no longer feel it.
func (w *ward) treat(s sickness, sick *local.Node) {
	well := harness.OtherNodes(w.Cluster, sick)[0]
	w.wantRelief(sick, well, func() { s.begin(w, sick) })
	if s.name != "mtu" && w.monitor.leader() == sick.Name { // with small packets, that node is as good as any
		w.Errorf("%s is sick, and leads", sick.Name)
	}
	w.wantWarning(well, sick.Name, s.warning)
}

// wantRelief begins a fault, and checks what a reader and an Alertmanager feel that use the node sick.
func (w *ward) wantRelief(sick, well *local.Node, begin func()) {
	ctx, cancel := context.WithCancel(w.Context())
	defer cancel()
	hook := w.addWebhook()
	texts := w.read(ctx, sick)
	writer := w.connect(client.Config{Servers: []string{well.Client}, Any: true}).Session()
	await := func(text string) {
		for got := ""; !strings.Contains(got, text); {
			select {
			case got = <-texts:
			case <-time.After(healsWithin):
				w.Fatalf("the reader does not get %q", text)
			}
		}
	}
	exchange := func(i int) time.Duration {
		began, text := time.Now(), fmt.Sprintf("message %d.", i)
		large := text + strings.Repeat(" more than one packet", 100)
		harness.MustDo(w.T, writer, parley.Send{From: "ann", To: "#ops", Body: large})
		await(text)
		return time.Since(began)
	}
	exchange(0)

	term := w.monitor.highestTerm()
	begin()
	began := time.Now()
	w.postAlert(sick, hook, "the alert")
	await("the alert")
	alert := time.Since(began)
	if alert > reliefWithin {
		w.Errorf("the alert took %v", alert)
	}
	var relief time.Duration // when the last slow message arrived
	for i := 1; time.Since(began) < 2*reliefWithin; i++ {
		if exchange(i) > promptly {
			relief = time.Since(began)
		}
		time.Sleep(100 * time.Millisecond) // the pace of the conversation
	}
	elections := w.monitor.highestTerm() - term
	w.remarks = append(w.remarks, fmt.Sprintf("alert after %.1f s, prompt after %.1f s, %d new terms",
		alert.Seconds(), max(relief, alert).Seconds(), elections))
	if relief > reliefWithin || elections > 3 {
		w.Errorf("messages were still slow after %v; %d elections", relief, elections)
	}
}

// addWebhook returns the token of a new webhook for #ops.
func (w *ward) addWebhook() string {
	webhook := parley.Token{Scope: parley.ScopeSend, Room: "#ops"}
	token := webhook.Issue("ann")
	harness.MustDo(w.T, w.session, parley.AddToken{User: "ann", Token: webhook})
	w.awaitCaughtUp(healsWithin)
	return string(token)
}

// read returns the texts that ann gets through a client that begins at the given node.
func (w *ward) read(ctx context.Context, at *local.Node) <-chan string {
	c := w.connect(client.Config{Servers: []string{at.Client}, Any: true})
	texts := make(chan string, 1000)
	go func() {
		defer c.Close()
		for m := range c.Watch(ctx, "ann", 0) {
			texts <- m.Body
		}
	}()
	time.Sleep(time.Second) // until the client has learned the addresses of the other nodes
	return texts
}

// postAlert posts as Alertmanager does: it follows a redirect, and retries at the same address.
func (w *ward) postAlert(at *local.Node, token, text string) {
	sender := http.Client{Transport: &http.Transport{DialContext: w.Dial, DisableKeepAlives: true}, Timeout: reliefWithin}
	harness.Eventually(w.T, func() error {
		post, err := http.NewRequest(http.MethodPost, "http://"+at.Client+"/hooks/"+token, strings.NewReader(`{"text":"`+text+`"}`))
		if err != nil {
			return err
		}
		post.Header.Set("User-Agent", "Alertmanager/0.25.0")
		answer, err := sender.Do(post)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		if answer.StatusCode != http.StatusOK {
			return fmt.Errorf("%s answers %s", at.Name, answer.Status)
		}
		return nil
	})
}

// status returns the status of the cluster, as a node sees it.
func (w *ward) status(at *local.Node) parley.Result {
	c := harness.NewClientWith(w.T, w.pinnedConfig(at))
	defer c.Close()
	status, err := parley.Ask(w.Context(), c, parley.Status{})
	if err != nil {
		w.Fatal(err)
	}
	return status
}

// wantWarning waits until a node's status has a warning that names another node, and contains text.
func (w *ward) wantWarning(at *local.Node, name, text string) {
	harness.EventuallyWithin(w.T, reliefWithin, func() error {
		warnings := w.status(at).Detail
		for line := range strings.Lines(warnings) {
			if strings.Contains(line, name) && strings.Contains(line, text) {
				return nil
			}
		}
		return fmt.Errorf("no warning about %s has %q: %q", name, text, warnings)
	})
}

func sickBridge(w *ward) {
	leader := w.leader()
	others := harness.OtherNodes(w.Cluster, leader)
	sick, well := others[0], others[1]
	w.wantRelief(sick, well, func() { w.disturb(sick, []*local.Node{leader}, netns.Fault{}) })
	if now := w.monitor.leader(); now == sick.Name || now == leader.Name {
		w.Errorf("%s leads, although it does not reach all nodes", now)
	}
	w.wantWarning(well, min(sick.Name, leader.Name), max(sick.Name, leader.Name))
}

func sickElection(w *ward) {
	leader, term := w.leader(), w.monitor.highestTerm()
	for _, n := range w.Nodes() {
		w.slowDisk(n, 200*time.Millisecond)
	}
	time.Sleep(reliefWithin)
	if status := w.status(leader); strings.Contains(status.Detail, "is sick") || w.monitor.highestTerm() != term {
		w.Errorf("%d elections, and the warnings are %q", w.monitor.highestTerm()-term, status.Detail)
	}
	w.fault("kill leader", "%s", leader.Name)
	leader.Kill()
	w.awaitNewLeader(leader, 15*time.Second)
	w.repair()
	w.startNode(leader)
}

func sickNight(w *ward) {
	sick := w.follower()
	w.slowDisk(sick, 300*time.Millisecond)
	others := harness.OtherNodes(w.Cluster, sick)
	gap := w.longestGap(func() {
		for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(w.randomDuration(time.Second, 4*time.Second)) {
			victim := others[w.rng.IntN(len(others))]
			lasts := w.randomDuration(2*time.Second, 8*time.Second)
			if w.rng.IntN(2) == 0 {
				w.fault("kill", "%s", victim.Name)
				victim.Kill()
				time.Sleep(lasts)
				w.startNode(victim)
				continue
			}
			w.disturb(victim, harness.OtherNodes(w.Cluster, victim), netns.Fault{Loss: 30})
			time.Sleep(lasts)
			w.faults = nil
			w.heal(w.net)
		}
	})
	w.remarks = append(w.remarks, fmt.Sprintf("longest pause %v", gap.Round(time.Millisecond)))
	if gap > 2*commitsWithin {
		w.Errorf("nothing was acknowledged for %v", gap)
	}
	w.repair()
	w.awaitReady()
}

func sickWithoutRoute(w *ward) {
	ln, err := w.net.Listen(client2Host)
	if err != nil {
		w.Fatal(err)
	}
	service := pushservice.New(w.T)
	server := &http.Server{Handler: service}
	go server.Serve(ln)
	defer server.Close()
	leader, term := w.leader(), w.monitor.highestTerm()
	harness.MustAdmin(w.T, leader, "admin", "policy", "push-hosts", ln.Addr().String())
	c := w.connect(client.Config{Servers: w.Servers()})
	var key string
	harness.Eventually(w.T, func() error {
		r, err := parley.Ask(w.Context(), c, parley.GetProfile{User: "ann"})
		if err != nil || r.Profile.PushKey == "" {
			return fmt.Errorf("the cluster has no key for push services: %v", err)
		}
		key = r.Profile.PushKey
		return nil
	})
	device := service.Subscribe("http://"+ln.Addr().String(), "phone", key)
	bob := harness.NewClientWith(w.T, client.Config{Servers: w.Servers(), Dial: w.Dial}).Session()
	harness.MustDo(w.T, bob, parley.CreateUser{Name: "bob"})
	harness.MustDo(w.T, bob, parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomMember})
	harness.MustDo(w.T, bob, parley.SetProfile{User: "bob", Item: parley.ItemDevice + "1", Value: device})

	w.cut(w.net, "no route to the push service", netns.Cut(leader.Name, client2Host)...)
	harness.MustDo(w.T, w.session, parley.Send{From: "ann", To: "#ops", Body: "db-1 is down", Attributes: urgent})
	harness.EventuallyWithin(w.T, 15*time.Second, func() error {
		if service.Count() == 0 {
			return fmt.Errorf("no page has arrived")
		}
		return nil
	})
	w.remarks = append(w.remarks, fmt.Sprintf("paged after %.1f s", time.Since(w.lastFault).Seconds()))
	w.wantWarning(leader, leader.Name, ln.Addr().String())
	if elections := w.monitor.highestTerm() - term; elections > 0 {
		w.Errorf("%d elections", elections)
	}
}
