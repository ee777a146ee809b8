package hosts

import "time"

// portTakenOnTheHolder shows the obstacle, refuses the takeover, and undoes it after it has been forced.
func portTakenOnTheHolder(l *failoverLab) {
	const publish = " web proxy nat=true listen=tcp:0.0.0.0:80 connect=tcp:0.0.0.0:80"
	l.serveFromDB()
	l.owner.sh("incus config device add db"+publish+"; incus config device set db web listen=tcp:"+l.owner.address+":80", "")
	l.holder.await("incus replica list -f csv", "UNPROTECTED.*the address of the owner")
	l.owner.sh("incus config device set db web listen=tcp:0.0.0.0:80", "")
	l.awaitProtected()

	program := l.holder.command(l.t.Context(), "busybox", "nc", "-ll", "-p", "80", "-e", "true")
	l.must(l.holder.launch(program))
	l.holder.await("incus replica list -f csv", "UNPROTECTED.*:80.*address already in use")
	l.must(program.Process.Kill())
	_ = program.Wait() // it was killed
	l.holder.await("incus replica list -f csv -c f", "^PROTECTED")

	l.holder.sh(`incus launch tiny rival --target holder
		incus config device add rival eth1 nic network=br0 name=eth1 ipv4.address=10.9.0.6
		incus config device add rival`+publish, "")
	l.holder.await("incus replica list -f csv", "UNPROTECTED.*another proxy device")
	l.holder.await("incus cluster doctor; true", "another proxy device")

	l.must(l.write())
	l.powerOff(l.owner)
	l.holder.await("incus replica promote db --yes; true", "(?s)not ready.*another proxy device.*--skip-readiness")
	l.holder.sh("! incus replica promote db --yes --skip-readiness", "cannot start it.*another proxy device")
	l.powerOn(l.owner)
	l.holder.await("incus list db -f csv -c sL", "^RUNNING,owner$")
	l.requireWrites("db", time.Now())
	l.holder.sh("incus replica diverged list -f csv | wc -l", "^0$")
	l.holder.incus("delete", "--force", "rival")
	l.awaitProtected()
}
