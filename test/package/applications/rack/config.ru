version = File.read('version')

run(lambda do |env|
  request = Rack::Request.new(env)
  File.write('executed', "#{request.GET['id']}\n", mode: 'a')
  case request.path
  when '/slow'
    sleep 6
    [200, {}, ['slow']]
  when '/upload'
    [200, {}, [request.body.read.bytesize.to_s]]
  when '/events'
    events = Enumerator.new { |out| 6.times { |number| out << "data: #{number}\n\n"; sleep 1 } }
    [200, { 'content-type' => 'text/event-stream' }, events]
  else
    [200, {}, [version]]
  end
end)
