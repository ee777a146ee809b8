package cpace

import (
	"bytes"
	"encoding/base64"
	"testing"
)

func decode(t *testing.T, text string) []byte {
	t.Helper()
	data, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// The values are the draft's test vectors for the suite.
func TestKeysMatchTheTestVectors(t *testing.T) {
	side := func(secret string) *Party {
		scalar := curve.NewScalar()
		if err := scalar.UnmarshalBinary(decode(t, secret)); err != nil {
			t.Fatal(err)
		}
		p, err := newParty([]byte("Password"), decode(t, "b2MLQl9yZXNwb25kZXILQV9pbml0aWF0b3I="), decode(t, "NLNkVMqy54QsOJ99iOy33w=="), scalar)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	a, b := side("N1dM+/G5X/ao4te+Ri1NAebd4mGPNPTenfhpsk9TLF0="), side("5WcvyetOch9B2AGB7Eyf2YhmaKzEgCTTPIK7ECrsulI=")
	if want := decode(t, "BB8SrV/GUBCiT8BMhhlxCaNt8OnOhadHnh4TZGkv2s4X6lpjThnCB6XVLq1saBehY88vL+NAbF39/C7N+OQsXhY="); !bytes.Equal(a.Share(), want) {
		t.Errorf("the initiator's share is %x, want %x", a.Share(), want)
	}
	if want := decode(t, "BGpRGAtuurr17Qr4zXhohtkzQryuTBWM4WF6CsyOw1RIb57S6SEJEyBtHj9eRj0tMgxPH1zotnen44om91K/j4Q="); !bytes.Equal(b.Share(), want) {
		t.Errorf("the responder's share is %x, want %x", b.Share(), want)
	}
	want := decode(t, "lWXtKGtuPPH5Q/0xdG+aIpNVNwJaEyjUmAAFuphPDDk=")
	if key, err := a.key(b.Share(), []byte("ADa"), []byte("ADb"), true); err != nil || !bytes.Equal(key, want) {
		t.Errorf("the initiator's key is %x, %v, want %x", key, err, want)
	}
	if key, err := b.key(a.Share(), []byte("ADb"), []byte("ADa"), false); err != nil || !bytes.Equal(key, want) {
		t.Errorf("the responder's key is %x, %v, want %x", key, err, want)
	}
}

func TestInvalidPointsAreRejected(t *testing.T) {
	p, err := New("password", []byte("1"))
	if err != nil {
		t.Fatal(err)
	}
	for _, share := range []string{
		"", "AA==", "BCRkjrmGwr4K9jZFXO8FUGcda82Kom4Ncv+hsf0Suk4PeNorbSGE8xrznlZq7xJwFLaTbJo3NG0QpKslFPrvWFc=",
	} {
		if key, err := p.InitiatorKey(decode(t, share)); err == nil {
			t.Errorf("%q gave the key %x", share, key)
		}
	}
}

func TestKeysMatchOnlyForTheSamePasswordAndID(t *testing.T) {
	exchange := func(passwords, ids [2]string) bool {
		a, errA := New(passwords[0], []byte(ids[0]))
		b, errB := New(passwords[1], []byte(ids[1]))
		if errA != nil || errB != nil {
			t.Fatal(errA, errB)
		}
		one, errA := a.InitiatorKey(b.Share())
		two, errB := b.ResponderKey(a.Share())
		if errA != nil || errB != nil {
			t.Fatal(errA, errB)
		}
		return two.Verify(one.Proof("a"), "a") && !two.Verify(one.Proof("a"), "b")
	}
	same := [2]string{"x", "x"}
	if !exchange(same, same) || exchange([2]string{"x", "y"}, same) || exchange(same, [2]string{"x", "y"}) {
		t.Error("the keys do not tell the passwords or the exchanges apart")
	}
}
