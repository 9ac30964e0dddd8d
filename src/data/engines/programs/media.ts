import { joinEach } from './joining.ts'
import { audioSilence, audioTime } from './media/audio-cut.ts'
import { joinAudio } from './media/audio-join.ts'
import { videoResolution, videoScene, videoTime } from './media/video-cut.ts'
import { joinVideo } from './media/video-join.ts'
import { cutSources, engineMain } from './program.ts'

// Cuts and joins audio and video with ffmpeg, without encoding again where that can be avoided.

const AUDIO = 'wav|w64|flac|mp[23]|m4[ab]|aac|ac3|amr|ogg|opus|oga|wma|wv|aif[fc]?|au|caf|mka'
const VIDEO = 'mp4|m4v|mov|3gp|mkv|webm|avi|ts|m2?ts|mpe?g|mxf|wmv|flv|ogv'
const MEDIA = new RegExp(`\\.(${AUDIO}|${VIDEO})$`, 'i')

await engineMain({
  'audio-time': async () => await cutSources(audioTime),
  'audio-silence': async () => await cutSources(audioSilence),
  'video-time': async () => await cutSources(videoTime),
  'video-scene': async () => await cutSources(videoScene),
  'video-resolution': async () => await cutSources(videoResolution),
  audio: async () => await joinEach(MEDIA, 'recording', joinAudio),
  video: async () => await joinEach(MEDIA, 'video', joinVideo)
})
