# A worker on the gem stomp that reconnects as docs/stomp.md says: stomp_worker.rb PORT PASSWORD LIBRARY.
# stomp_workers.rs explains the lines of its input and output. At an ERROR frame the gem raises, and it exits.
require "stomp"

$stdout.sync = true
# The gem reads this string whenever it connects.
password = ARGV[1].dup
held = Queue.new

host = { host: "127.0.0.1", port: Integer(ARGV[0]), login: "worker", passcode: password }
# The gem speaks STOMP 1.0 by default, and has no NACK there.
headers = ARGV[2] == "stomp 1.2" ? { "accept-version": "1.2", host: "/" } : {}
client = Stomp::Client.new(hosts: [host], connect_headers: headers, closed_check: false)
client.subscribe("/queue/jobs", ack: "client-individual", "prefetch-count": 1) do |job|
  held << job
  $stdout.write("got #{job.body}\n")
end

$stdin.each_line do |line|
  if line.strip == "finish"
    job = held.pop
    $stdout.write("finishes #{job.body}\n")
    client.ack(job)
  elsif line.strip == "fail"
    job = held.pop
    $stdout.write("fails #{job.body}\n")
    client.nack(job)
  else
    password.replace(line.split[1])
    $stdout.write(line)
  end
end
