// client.mjs current|previous URL: logs in with an official TypeScript client, calls tools, and prints what happened as JSON.
const [release, url] = process.argv.slice(2)
const modules = release === 'current'
  ? ['client']
  : ['sdk/client/index.js', 'sdk/client/streamableHttp.js', 'sdk/client/auth.js']
const { Client, StreamableHTTPClientTransport } =
  Object.assign({}, ...await Promise.all(modules.map((name) => import(`@modelcontextprotocol/${name}`))))

// Never requested: the browser stops at the redirect.
const redirectUrl = 'http://127.0.0.1/callback'

const browse = async (start) => {
  const cookies = new Map()
  let at = start
  while (!at.href.startsWith(redirectUrl)) {
    const response = await fetch(at, { redirect: 'manual', headers: { cookie: [...cookies.values()].join('; ') } })
    if (!response.headers.has('location')) throw new Error(await response.text())
    for (const cookie of response.headers.getSetCookie()) cookies.set(cookie.split('=')[0], cookie.split(';')[0])
    at = new URL(response.headers.get('location'), at)
  }
  return at.searchParams
}

const saved = {}
const authProvider = {
  redirectUrl,
  clientMetadata: { redirect_uris: [redirectUrl], token_endpoint_auth_method: 'none' },
  redirectToAuthorization: async (start) => { saved.callback = await browse(start) },
}
for (const name of ['clientInformation', 'tokens', 'codeVerifier', 'discoveryState']) {
  authProvider[name] = () => saved[name]
  authProvider[`save${name[0].toUpperCase()}${name.slice(1)}`] = (value) => { saved[name] = value }
}

let status
const noting = async (target, options) => {
  const response = await fetch(target, options)
  if (options?.method === 'POST') status = response.status
  return response
}
const newTransport = () => new StreamableHTTPClientTransport(new URL(url), { authProvider, fetch: noting })
const newClient = () => new Client({ name: 'test', version: '1' }, { versionNegotiation: { mode: 'auto' } })

// The first attempt ends with the login.
const first = newTransport()
await newClient().connect(first).catch((error) => { if (!saved.callback) throw error })
const finishLogin = (on) => on.finishAuth(release === 'current' ? saved.callback : saved.callback.get('code'))
await finishLogin(first)

const [client, transport] = [newClient(), newTransport()]
await client.connect(transport)
const errors = []
const failed = (error) => {
  errors.push(error.message)
  return status
}
const call = (name, values) => client.callTool({ name, arguments: values }).then((result) => result.content[0].text, failed)
const { tools } = await client.listTools()
const calls = []
while (calls.length < 4) calls.push(await call('echo', { message: 'to ann@example.com' }))
calls.push(await call('get-sum', { a: 1, b: 2 }))
const weather = () => client.callTool({ name: 'get-structured-content', arguments: { location: 'Chicago' } })
const { humidity } = (await weather().catch(() => finishLogin(transport).then(weather))).structuredContent
await transport.terminateSession()
console.log(JSON.stringify({ revision: transport.protocolVersion, tools: tools.map((tool) => tool.name), calls, errors, humidity }))
await client.close()
