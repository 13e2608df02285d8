// Package embed starts the program in $PROGRAM where a test would embed etcd. It has only what the
// storage tests of Kubernetes use, and passes it on with etcd's flags.
package embed

import (
	"bufio"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// Config has the settings of a server.
type Config struct {
	Name, Dir, InitialCluster             string
	ListenPeerUrls, AdvertisePeerUrls     []url.URL
	ListenClientUrls, AdvertiseClientUrls []url.URL
	ClientTLSInfo                         transport.TLSInfo
	QuotaBackendBytes                     int64
	WatchProgressNotifyInterval           time.Duration
	// These two have no effect.
	UnsafeNoFsync    bool
	ZapLoggerBuilder any
}

// NewConfig returns the defaults of etcd.
func NewConfig() *Config {
	return &Config{Name: "default", WatchProgressNotifyInterval: 10 * time.Minute}
}

// NewZapLoggerBuilder accepts a logger, which a process of its own cannot use.
func NewZapLoggerBuilder(logger any) any { return logger }

// InitialClusterFromName returns the members of a cluster of this server alone.
func (c *Config) InitialClusterFromName(name string) string {
	return name + "=" + c.AdvertisePeerUrls[0].String()
}

// Etcd is a running server.
type Etcd struct{ Server *Server }

// Server is its process.
type Server struct {
	process      *exec.Cmd
	config       *Config
	ready, ended chan struct{}
}

// StartEtcd starts a server.
func StartEtcd(c *Config) (*Etcd, error) {
	process := exec.Command(os.Getenv("PROGRAM"),
		"--name", c.Name, "--data-dir", c.Dir, "--initial-cluster", c.InitialCluster,
		"--listen-peer-urls", list(c.ListenPeerUrls),
		"--initial-advertise-peer-urls", list(c.AdvertisePeerUrls),
		"--listen-client-urls", list(c.ListenClientUrls),
		"--advertise-client-urls", list(c.AdvertiseClientUrls),
		"--cert-file", c.ClientTLSInfo.CertFile, "--key-file", c.ClientTLSInfo.KeyFile,
		"--trusted-ca-file", c.ClientTLSInfo.TrustedCAFile,
		fmt.Sprint("--quota-backend-bytes=", c.QuotaBackendBytes),
		fmt.Sprintf("--watch-progress-notify-interval=%dms", c.WatchProgressNotifyInterval.Milliseconds()))
	log, err := process.StderrPipe()
	if err == nil {
		err = process.Start()
	}
	if err != nil {
		return nil, err
	}
	server := &Server{process, c, make(chan struct{}), make(chan struct{})}
	go func() {
		for lines := bufio.NewScanner(log); lines.Scan(); {
			if strings.Contains(lines.Text(), "ready to serve client requests") {
				close(server.ready)
			} else if !strings.Contains(lines.Text(), " INFO ") {
				fmt.Fprintln(os.Stderr, lines.Text())
			}
		}
		_ = process.Wait()
		close(server.ended)
	}()
	return &Etcd{server}, nil
}

// Close stops the server.
func (e *Etcd) Close() { e.Server.Stop() }

// Err reports no errors: a test fails if its server does not respond.
func (e *Etcd) Err() <-chan error {
	none := make(chan error)
	close(none)
	return none
}

// ReadyNotify is closed once the server serves clients.
func (s *Server) ReadyNotify() <-chan struct{} { return s.ready }

// Stop ends the process, and waits for that.
func (s *Server) Stop() {
	_ = s.process.Process.Signal(syscall.SIGTERM)
	<-s.ended
}

// Cluster returns the only member.
func (s *Server) Cluster() *Server { return s }

// ClientURLs returns the addresses for clients.
func (s *Server) ClientURLs() []string { return strings.Split(list(s.config.AdvertiseClientUrls), ",") }

func list(urls []url.URL) string {
	texts := make([]string, len(urls))
	for at := range urls {
		texts[at] = urls[at].String()
	}
	return strings.Join(texts, ",")
}
