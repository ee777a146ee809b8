package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"

	"incusd/api"
	"incusd/client"
	"incusd/client/clienttest"
)

// Connect to a daemon through its unix socket. SocketPath finds the socket of the local daemon.
func ExampleUnix() {
	socket, stop := startExampleServer()
	defer stop()

	c := client.Unix(socket, client.Options{})
	defer c.Close()

	server, _, err := c.Server(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(server.Environment.ServerName, server.Auth)
	// Output: server1 trusted
}

// Connect over HTTPS with the certificates that "incus remote add prod" has stored.
func ExampleHTTPS() {
	dir := os.ExpandEnv("$HOME/.config/incus")
	own, err := tls.LoadX509KeyPair(dir+"/client.crt", dir+"/client.key")
	if err != nil {
		log.Fatal(err)
	}
	data, err := os.ReadFile(dir + "/servercerts/prod.crt")
	if err != nil {
		log.Fatal(err)
	}
	block, _ := pem.Decode(data)
	if block == nil {
		log.Fatal("the server certificate is not PEM")
	}
	pinned, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		log.Fatal(err)
	}

	c := client.HTTPS("192.0.2.101:8443", client.Pin(pinned, &own), client.Options{})
	defer c.Close()

	server, _, err := c.Server(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(server.Environment.ServerName, server.Auth)
}

func ExampleClient_InstanceList() {
	socket, stop := startExampleServer()
	defer stop()
	c := client.Unix(socket, client.Options{})
	defer c.Close()

	// No filter, no runtime state, and only the client's project.
	instances, err := c.InstanceList(context.Background(), "", false, false)
	if err != nil {
		log.Fatal(err)
	}
	for _, instance := range instances {
		fmt.Println(instance.Name, instance.Status, instance.Location)
	}
	// Output:
	// db1 Stopped server2
	// web1 Running server1
}

// Launch an instance, and wait until it has started.
func ExampleClient_CreateInstance() {
	socket, stop := startExampleServer()
	defer stop()
	c := client.Unix(socket, client.Options{})
	defer c.Close()

	ctx := context.Background()
	op, err := c.CreateInstance(ctx, api.InstancesPost{
		Name:        "web2",
		Source:      api.InstanceSource{Type: "image", Alias: "debian/13"},
		InstancePut: api.InstancePut{Config: api.ConfigMap{"limits.memory": "1GiB"}},
		Start:       true,
	})
	if err != nil {
		log.Fatal(err)
	}
	// The request is only accepted so far. Wait returns the error if creation or start fails.
	op, err = c.Wait(ctx, op, nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(client.InstanceOf(op), op.Status)
	// Output: web2 Success
}

func ExampleClient_Exec() {
	socket, stop := startExampleServer()
	defer stop()
	c := client.Unix(socket, client.Options{})
	defer c.Close()

	ctx := context.Background()
	process, err := c.Exec(ctx, "web1", api.InstanceExecPost{Command: []string{"hostname"}})
	if err != nil {
		log.Fatal(err)
	}
	// A non-zero exit code is not an error.
	code, err := process.Run(ctx, nil, os.Stdout, os.Stderr)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("exit code", code)
	// Output:
	// web1
	// exit code 0
}

// Match errors by reason, which is stable, and not by message.
func Example_errors() {
	socket, stop := startExampleServer()
	defer stop()
	c := client.Unix(socket, client.Options{})
	defer c.Close()

	_, _, err := c.Instance(context.Background(), "missing")
	if errors.Is(err, api.NotFound) {
		fmt.Println("no such instance")
	}
	if e, ok := errors.AsType[*api.Error](err); ok {
		fmt.Println(string(e.Reason), e.Status(), e.Message)
	}
	// Output:
	// no such instance
	// not_found 404 Instance not found
}

// startExampleServer starts a fake daemon with the responses that the examples need.
func startExampleServer() (socket string, stop func()) {
	s, stop, err := clienttest.Start()
	if err != nil {
		log.Fatal(err)
	}
	var server api.Server
	server.Auth, server.Environment.ServerName = "trusted", "server1"
	s.Reply("GET /1.0", server)
	s.Reply("GET /1.0/instances", []api.Instance{
		{Name: "db1", Status: "Stopped", Location: "server2"},
		{Name: "web1", Status: "Running", Location: "server1"},
	})
	s.Refuse("GET /1.0/instances/missing", http.StatusNotFound, "Instance not found", api.ErrorMetadata{Reason: api.NotFound})
	s.ReplyAsync("POST /1.0/instances", api.Operation{
		ID: "create", Status: api.Success.String(), StatusCode: api.Success,
		Resources: map[string][]string{"instances": {"/1.0/instances/web2"}},
	})
	s.ServeExec("web1", func(command *clienttest.Command) (code int, failure string) {
		fmt.Fprintln(command.Stdout, "web1")
		return 0, ""
	})
	return s.Socket(), stop
}
