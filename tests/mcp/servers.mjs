// Starts an OpenID Connect provider and two instances of the reference MCP server, and prints their URLs as one line of JSON.
// Clients register themselves, and each login is that of a new user who agrees to everything.
import { once } from 'node:events'
import http from 'node:http'
import Provider from 'oidc-provider'

// The reference server would listen on every address.
const servers = []
const listen = http.Server.prototype.listen
http.Server.prototype.listen = function () {
  servers.push(once(this, 'listening').then(() => `http://127.0.0.1:${this.address().port}`))
  return listen.call(this, 0, '127.0.0.1')
}

const login = http.createServer().listen()
const issuer = await servers.pop()
const provider = new Provider(issuer, {
  scopes: ['openid', 'offline_access', 'tools'],
  findAccount: (_context, sub) => ({ accountId: sub, claims: () => ({ sub }) }),
  features: {
    devInteractions: { enabled: false },
    registration: { enabled: true },
    resourceIndicators: {
      enabled: true,
      getResourceServerInfo: (_context, audience) => ({ scope: 'tools weather', audience, accessTokenFormat: 'jwt' }),
    },
  },
})

let users = 0
login.on('request', async (request, response) => {
  if (!request.url.startsWith('/interaction/')) return provider.callback()(request, response)
  const { params } = await provider.interactionDetails(request, response)
  const accountId = `user-${++users}`
  const grant = new provider.Grant({ accountId, clientId: params.client_id })
  grant.addOIDCScope(params.scope)
  grant.addResourceScope(params.resource, params.scope)
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } })
})

// Each import with another query is a server with its own sessions.
const entry = import.meta.resolve('@modelcontextprotocol/server-everything/dist/transports/streamableHttp.js')
for (const instance of [1, 2]) await import(`${entry}?${instance}`)
console.log(JSON.stringify({ issuer, targets: await Promise.all(servers) }))
